package docs

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func check(t *testing.T, files fs.FS) []string {
	t.Helper()
	r, err := load(files)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.serverFlags) < 2 || len(r.options) < 2 || len(r.ownMetrics) == 0 {
		t.Fatal("found no definitions of flags, options or metrics: has their syntax changed?")
	}
	return r.problems()
}

func TestDocumentsNameOnlyWhatExists(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	// Not cleaned on purpose: go test invalidates a cached result only for paths that begin inside the module.
	for _, problem := range check(t, os.DirFS(here+"/../..")) {
		t.Error(problem)
	}
}

func TestCheckFindsPlantedFaults(t *testing.T) {
	for text, want := range map[string]string{
		"[a](docs/flags.md#the-flags) [b](https://example.com/x) `[c](d)`": "",
		"# A `b`\n# A b\n[a](#a-b-1)":                                      "",
		"`--name` `rusd check --wal-dir x` `curl --fail` `ETCD_NAME`":      "",
		"`rusd_up` `etcd_time_bucket` `etcd_*` rusd_*.deb":                 "",
		"![a](chart.svg)":                          "no file chart.svg",
		"[two\nlines](docs/flags.md#other)":        "no heading docs/flags.md#other",
		"```sh\n# comment\n```\n[a](#comment)":     "no heading #comment",
		"`--nmae`":                                 "no flag --nmae",
		"`etcd --keep 1d`":                         "no flag --keep",
		"```sh\nx | rusd history \\\n --name\n```": "no flag --name",
		"Run:\n\n    /usr/bin/rusd --nmae=a\n":     "no flag --nmae",
		"```\n  - --kept=1d\n```":                  "no flag --kept",
		"ETCD_NMAE=a":                              "no variable ETCD_NMAE",
		"`rusd_down{pool}`":                        "no metric rusd_down",
		"`etcd_tim`":                               "no metric etcd_tim",
	} {
		got := check(t, fixture(text, "rusd_up"))
		if strings.TrimPrefix(strings.Join(got, "; "), "README.md: ") != want {
			t.Errorf("%q: want %q, got %q", text, want, got)
		}
	}
}

func TestCheckFindsUndescribedMetric(t *testing.T) {
	if got := check(t, fixture("", "")); !slices.Equal(got, []string{metricsPage + ": rusd_up is not described"}) {
		t.Errorf("got %q", got)
	}
}

func fixture(readme, metrics string) fs.FS {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"README.md":                readme,
		metricsPage:                metrics,
		flagsPage:                  "# The flags\n| `--name` | `ETCD_NAME` |\n",
		"src/cli.rs":               "Opt(\"keep\", Kind::Text)\n#[argh(option)]\n    wal_dir: Option<PathBuf>,",
		"crates/obs/src/lib.rs":    `up: IntGauge = "rusd_up", "1.";`,
		"testdata/metrics-3.5.tsv": "etcd_time\thistogram\n",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return files
}
