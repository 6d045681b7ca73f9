package kubernetes

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/judge/operations/history"
	"rusd/e2e/step"
)

const (
	shop       = "/api/v1/namespaces/shop"
	shopApps   = "/apis/apps/v1/namespaces/shop"
	shopCustom = "/apis/judge.example/v1/namespaces/shop"
	// settling is how long the controllers get to do harm to what has come back.
	settling = 15 * time.Second
)

// shopPrefix is how docs/history.md finds the prefixes of a namespace.
var shopPrefix = regexp.MustCompile(`^/registry/([^/]+/){1,2}shop/`)

// undoAndRestore deletes a namespace twice, and has it back by the steps of docs/history.md: by `undo`, then by `save`.
func undoAndRestore(f *harness.Flags, api *apiServer, etcd *harness.Node, managerBin string) {
	t := history.InFolder(f.Rusd)
	recorder := t.Record([]*harness.Node{etcd})
	defer recorder.Kill()
	t.Reach(1, etcd)
	manager := newManager(managerBin, api)
	defer manager.Kill()
	step.Must(manager.Start())
	api.furnish()

	lose := func(pods int) (had []string, moment string) {
		api.scale(pods)
		had = api.inventory()
		t.Reach(1, etcd)
		moment = "--at=" + time.Now().Format(time.RFC3339Nano)
		time.Sleep(time.Second)
		step.Must(api.ask("DELETE", shop, nil, nil))
		await("the end of the namespace", func() bool { return is(api.ask("GET", shop, nil, nil), 404) })
		t.Reach(1, etcd)
		manager.Kill()
		return had, moment
	}
	goesOn := func(had []string, pods int) {
		step.Must(manager.Start())
		api.scale(pods)
		time.Sleep(settling)
		has := api.inventory()
		if len(has) != len(had)+1 || slices.ContainsFunc(had, func(it string) bool { return !slices.Contains(has, it) }) {
			step.Failf("the namespace had %v, and with one more pod has %v", had, has)
		}
	}

	had, moment := lose(2)
	flags := []string{moment, "--endpoints", etcd.Addr, "--yes", "/registry/namespaces/shop"}
	for _, kv := range step.Get(history.Ask[struct{ Key []byte }](t, "show", moment, "--keys-only")) {
		if prefix := shopPrefix.Find(kv.Key); prefix != nil {
			flags = append(flags, "--prefix", string(prefix))
		}
	}
	step.Get(history.Ask[any](t, "undo", flags...))
	step.During("after undo", func() { goesOn(had, 3) })

	had, moment = lose(3)
	known := step.Get(etcd.Revision())
	api.Kill()
	t.Save(moment).Replace(f.Etcdutl, etcd)
	api.serve(readyLimit)
	step.During("after the restore", func() { goesOn(had, 4) })
	api.refusesWatchFrom(known)
	fmt.Printf("     %d objects are back with their uids, after undo and after a restore; the deployment scales\n", len(had))
}

// newManager is a kube-controller-manager that listens nowhere.
func newManager(bin string, api *apiServer) *harness.Node {
	config := filepath.Join(api.Cwd, "kubeconfig")
	step.Must(os.WriteFile(config, fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "judge",
  "contexts": [{"name": "judge", "context": {"cluster": "judge", "user": "judge"}}],
  "clusters": [{"name": "judge", "cluster": {"server": "https://%s", "certificate-authority": %q}}],
  "users": [{"name": "judge", "user": {"client-certificate": %q, "client-key": %q}}]}`,
		api.Addr, api.certs.CA, api.certs.Cert, api.certs.Key), 0o600))
	return &harness.Node{Name: "manager", Bin: bin, Cwd: api.Cwd, Log: filepath.Join(api.Cwd, "manager.log"),
		Args: []string{"--kubeconfig", config, "--secure-port=0", "--leader-elect=false", "--flex-volume-plugin-dir", filepath.Join(api.Cwd, "plugins")}}
}

// furnish makes the namespace, with objects that own others and with some whose keys have a longer prefix.
func (s *apiServer) furnish() {
	for _, object := range [][2]string{
		{"/api/v1/namespaces", `{"metadata": {"name": "shop"}}`},
		{"/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{"metadata": {"name": "carts.judge.example"},
			"spec": {"group": "judge.example", "scope": "Namespaced", "names": {"plural": "carts", "kind": "Cart"},
			"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`},
		{shopCustom + "/carts", `{"apiVersion": "judge.example/v1", "kind": "Cart", "metadata": {"name": "full"}}`},
		{shop + "/secrets", `{"metadata": {"name": "till"}, "stringData": {"code": "1234"}}`},
		{shop + "/services", `{"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}`},
		{shopApps + "/deployments", `{"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": {"app": "web"}},
			"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}}`},
	} {
		step.Must(harness.Eventually(readyLimit, func() error {
			if err := s.ask("POST", object[0], json.RawMessage(object[1]), nil); !is(err, 409) {
				return err
			}
			return nil
		}))
	}
}

// scale has the controllers bring the deployment to so many pods.
func (s *apiServer) scale(pods int) {
	body := json.RawMessage(fmt.Sprintf(`{"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"}, "spec": {"replicas": %d}}`, pods))
	step.Must(harness.Eventually(readyLimit, func() error { return s.ask("PUT", shopApps+"/deployments/web/scale", body, nil) }))
	await(fmt.Sprint(pods, " pods"), func() bool { return len(s.objects(shop+"/pods")) == pods })
}

func (s *apiServer) inventory() []string {
	return s.objects(shop+"/pods", shop+"/secrets", shop+"/services", shopApps+"/deployments", shopApps+"/replicasets", shopCustom+"/carts")
}

// objects are the names and uids in some lists.
func (s *apiServer) objects(paths ...string) (all []string) {
	for _, path := range paths {
		var list struct {
			Items []struct{ Metadata struct{ Name, UID string } }
		}
		step.Must(harness.Eventually(readyLimit, func() error { return s.ask("GET", path, nil, &list) }))
		for _, item := range list.Items {
			all = append(all, fmt.Sprint(item.Metadata))
		}
	}
	return all
}

// refusesWatchFrom sees that an informer from before the restore is told to list anew.
func (s *apiServer) refusesWatchFrom(revision int64) {
	ctx, cancel := harness.Ctx(readyLimit)
	defer cancel()
	response := step.Get(s.open(ctx, "GET", fmt.Sprint(shop, "/pods?watch=1&timeoutSeconds=10&resourceVersion=", revision), nil))
	defer response.Body.Close()
	if text := string(step.Get(io.ReadAll(response.Body))); !strings.Contains(text, `"code":410`) {
		step.Failf("a watch from revision %d goes on: %.300s", revision, text)
	}
}

func await(what string, holds func() bool) {
	step.Must(harness.Eventually(readyLimit, func() error {
		if !holds() {
			return fmt.Errorf("waited in vain for %s", what)
		}
		return nil
	}))
}
