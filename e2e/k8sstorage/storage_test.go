package k8sstorage

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	etcdfeature "k8s.io/apiserver/pkg/storage/feature"
	st "k8s.io/apiserver/pkg/storage/testing"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	gatetesting "k8s.io/component-base/featuregate/testing"
)

type testFunc = func(ctx context.Context, t *testing.T, f *fixture)

// A testCase is one of Kubernetes' tests, with the feature gates and server flags that it needs.
type testCase struct {
	name        string
	run         testFunc
	gates       map[featuregate.Feature]bool
	serverFlags []string
}

// plain adapts a test that needs only the store, or one of the fixture's extensions of it.
func plain[Store storage.Interface](test func(context.Context, *testing.T, Store)) testFunc {
	return func(ctx context.Context, t *testing.T, f *fixture) { test(ctx, t, any(f).(Store)) }
}

// with adapts a test that also needs one hook of the fixture.
func with[Store storage.Interface, Hook any](test func(context.Context, *testing.T, Store, Hook), hook func(*fixture) Hook) testFunc {
	return func(ctx context.Context, t *testing.T, f *fixture) { test(ctx, t, any(f).(Store), hook(f)) }
}

func checkStored(f *fixture) st.KeyValidation   { return f.checkStored }
func checkReads(f *fixture) st.CallsValidation  { return f.checkReads }
func compact(f *fixture) st.Compaction          { return f.compact }
func bumpRevision(f *fixture) st.IncreaseRVFunc { return f.bumpRevision }

var (
	unsafeDeletion   = map[featuregate.Feature]bool{features.AllowUnsafeMalformedObjectDeletion: true}
	noUnsafeDeletion = map[featuregate.Feature]bool{features.AllowUnsafeMalformedObjectDeletion: false}
	frequentProgress = []string{"--watch-progress-notify-interval=1s"}
)

// cases and releaseCases are all tests of the package but RunTestOptionalWatchBookmarksWithCorrectResourceVersion,
// which is for the watch cache.
var cases = []testCase{
	{name: "CreateWithTTL", run: plain(st.RunTestCreateWithTTL)},
	{name: "CreateWithKeyExist", run: plain(st.RunTestCreateWithKeyExist)},
	{name: "UnconditionalDelete", run: plain(st.RunTestUnconditionalDelete)},
	{name: "ConditionalDelete", run: plain(st.RunTestConditionalDelete)},
	{name: "DeleteWithSuggestion", run: plain(st.RunTestDeleteWithSuggestion)},
	{name: "DeleteWithSuggestionAndConflict", run: plain(st.RunTestDeleteWithSuggestionAndConflict)},
	{name: "DeleteWithConflict", run: plain(st.RunTestDeleteWithConflict)},
	{name: "DeleteWithSuggestionOfDeletedObject", run: plain(st.RunTestDeleteWithSuggestionOfDeletedObject)},
	{name: "ValidateDeletionWithSuggestion", run: plain(st.RunTestValidateDeletionWithSuggestion)},
	{name: "ValidateDeletionWithOnlySuggestionValid", run: plain(st.RunTestValidateDeletionWithOnlySuggestionValid)},
	{name: "PreconditionalDeleteWithSuggestion", run: plain(st.RunTestPreconditionalDeleteWithSuggestion)},
	{name: "PreconditionalDeleteWithOnlySuggestionPass", run: plain(st.RunTestPreconditionalDeleteWithOnlySuggestionPass)},
	{name: "GetListRecursivePrefix", run: plain(st.RunTestGetListRecursivePrefix)},
	{name: "GuaranteedUpdateWithTTL", run: plain(st.RunTestGuaranteedUpdateWithTTL)},
	{name: "GuaranteedUpdateWithConflict", run: plain(st.RunTestGuaranteedUpdateWithConflict)},
	{name: "GuaranteedUpdateWithSuggestionAndConflict", run: plain(st.RunTestGuaranteedUpdateWithSuggestionAndConflict)},
	{name: "ListPaging", run: plain(st.RunTestListPaging)},
	{name: "NamespaceScopedList", run: plain(st.RunTestNamespaceScopedList)},
	{name: "KeySchema", run: plain(st.RunTestKeySchema)},
	{name: "Watch", run: plain(st.RunTestWatch)},
	{name: "DeleteTriggerWatch", run: plain(st.RunTestDeleteTriggerWatch)},
	{name: "WatchFromNonZero", run: plain(st.RunTestWatchFromNonZero)},
	{name: "DelayedWatchDelivery", run: plain(st.RunTestDelayedWatchDelivery)},
	{name: "WatchContextCancel", run: plain(st.RunTestWatchContextCancel)},
	{name: "WatcherTimeout", run: plain(st.RunTestWatcherTimeout)},
	{name: "WatchInitializationSignal", run: plain(st.RunTestWatchInitializationSignal)},
	{name: "ClusterScopedWatch", run: plain(st.RunTestClusterScopedWatch)},
	{name: "NamespaceScopedWatch", run: plain(st.RunTestNamespaceScopedWatch)},
	{name: "SendInitialEventsBackwardCompatibility", run: plain(st.RunSendInitialEventsBackwardCompatibility)},
	{name: "WatchSemantics", run: plain(st.RunWatchSemantics)},
	{name: "WatchSemanticInitialEventsExtended", run: plain(st.RunWatchSemanticInitialEventsExtended)},
	{name: "WatchListMatchSingle", run: plain(st.RunWatchListMatchSingle)},
	{name: "ListResourceVersionMatch", run: plain(st.RunTestListResourceVersionMatch)},
	{name: "GuaranteedUpdateChecksStoredData", run: plain(st.RunTestGuaranteedUpdateChecksStoredData)},
	{name: "TransformationFailure", run: plain(st.RunTestTransformationFailure)},
	{name: "WatchError", run: plain(st.RunTestWatchError)},
	{name: "WatchErrorIsBlockingFurtherEvents", run: plain(st.RunWatchErrorIsBlockingFurtherEvents)},

	{name: "Create", run: with(st.RunTestCreate, checkStored)},
	{name: "GuaranteedUpdate", run: with(st.RunTestGuaranteedUpdate, checkStored)},
	{name: "ListContinuation", run: with(st.RunTestListContinuation, checkReads)},
	{name: "ListPaginationRareObject", run: with(st.RunTestListPaginationRareObject, checkReads)},
	{name: "ListContinuationWithFilter", run: with(st.RunTestListContinuationWithFilter, checkReads)},
	{name: "ListInconsistentContinuation", run: with(st.RunTestListInconsistentContinuation, compact)},
	{name: "WatchFromZero", run: with(st.RunTestWatchFromZero, compact)},
	{name: "ProgressNotify", run: with(st.RunOptionalTestProgressNotify, bumpRevision), serverFlags: frequentProgress},

	{name: "List", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestList(ctx, t, f, f.compact, false, f.lists)
		// The store falls back to Range silently if the server lacks RangeStream.
		want := utilfeature.DefaultFeatureGate.Enabled(features.EtcdRangeStream)
		if got := f.ranges.GetStreamReadsAndReset() > 0 && etcdfeature.DefaultFeatureSupportChecker.Supports(storage.RangeStream); got != want {
			t.Errorf("RangeStream served lists: %t, want %t", got, want)
		}
	}},
	{name: "ConsistentList", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestConsistentList(ctx, t, f, f.bumpRevision, false, true, false)
	}},
	{name: "GetListNonRecursive", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestGetListNonRecursive(ctx, t, f.bumpRevision, f)
	}},
	{name: "CompactRevision", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestCompactRevision(ctx, t, f, f.bumpRevision, f.compact)
	}},
	{name: "Stats", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestStats(ctx, t, f, f.codec, f.transformer, false)
	}},
	{name: "StatsWithSizes", run: func(ctx context.Context, t *testing.T, f *fixture) {
		must(t, f.EnableResourceSizeEstimation(f.podKeys))
		st.RunTestStats(ctx, t, f, f.codec, f.transformer, true)
	}},
	{name: "WatchDispatchBookmarkEvents", serverFlags: frequentProgress, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestWatchDispatchBookmarkEvents(ctx, t, f, false)
	}},
	{name: "DeleteWithConflictAndMissingExpectedError", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError(ctx, t, f, f.codec.failing.Store)
	}},
	{name: "DeleteWithSuggestionAndMissingExpectedError", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(ctx, t, f)
	}},
	{name: "DeleteExpectedDecodeError", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, f, f.codec.failing.Store)
	}},
	{name: "DeleteExpectedTransformError", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, f, f.transformer.failing.Store)
	}},
	{name: "WatchWithUnsafeDelete", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestWatchWithUnsafeDelete(ctx, t, f, corruptObjectError(ctx))
	}},
	{name: "GetListWithErrorAggregation", gates: unsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		f.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(f.Interface, podsResource)
		st.RunTestGetListWithErrorAggregation(ctx, t, f, corruptObjectError(ctx))
	}},
	{name: "GetListWithoutErrorAggregation", gates: noUnsafeDeletion, run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestGetListWithoutErrorAggregation(ctx, t, f, corruptObjectError(ctx))
	}},
}

// TestStorage runs each case twice: with lists by Range, and by etcd 3.7's RangeStream.
// STORAGE_TESTS selects the cases whose name contains it.
func TestStorage(t *testing.T) {
	only := os.Getenv("STORAGE_TESTS")
	selected := slices.DeleteFunc(slices.Concat(cases, releaseCases), func(c testCase) bool { return !strings.Contains(c.name, only) })
	if len(selected) == 0 {
		t.Fatalf("no test's name contains %q", only)
	}
	t.Cleanup(func() { fmt.Printf("ran %d tests, each with and without RangeStream\n", len(selected)) })
	for _, c := range selected {
		for _, rangeStream := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/RangeStream=%t", c.name, rangeStream), func(t *testing.T) {
				gatetesting.SetFeatureGateDuringTest(t, utilfeature.DefaultFeatureGate, features.EtcdRangeStream, rangeStream)
				for feature, enabled := range c.gates {
					gatetesting.SetFeatureGateDuringTest(t, utilfeature.DefaultFeatureGate, feature, enabled)
				}
				// The checker is global, and would remember the previous server.
				etcdfeature.DefaultFeatureSupportChecker = etcdfeature.NewDefaultFeatureSupportChecker()
				c.run(t.Context(), t, newFixture(t, c.serverFlags...))
			})
		}
	}
}
