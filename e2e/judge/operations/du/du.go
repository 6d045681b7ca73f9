// Package du compares `rusd du` with a full range read, on every version of etcd and on rusd.
package du

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "du",
	Help:     "`rusd du` agrees with a full range read, on etcd 3.5, 3.6, 3.7 and rusd; its page works in Chromium",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

// hostile is a prefix that would run a script if the page took it for HTML.
const hostile = "/registry/<img src=x onerror=document.title='broken'>\x1b[2J\xff/"

type prefixUsage struct {
	Prefix       string
	Keys, Puts   int64
	LiveBytes    int64 `json:"live_bytes"`
	OldRevisions int64 `json:"old_revisions"`
	Children     []prefixUsage
}

func run(f *harness.Flags) {
	cases := f.Cases()
	f.Parse()
	bin := filepath.Dir(f.Etcd)
	cases.Run("rusd", func() { compare(f.Rusd, f.Rusd) })
	cases.Run("etcd 3.5", func() { compare(f.Rusd, f.Etcd) })
	for _, minor := range []string{"3.6", "3.7"} {
		cases.Run("etcd "+minor, func() { compare(f.Rusd, harness.BuildEtcd(bin, minor)) })
	}
	cases.Run("buffered writes", func() { bufferedWrites(f.Rusd, f.Etcd) })
	cases.Run("the page in Chromium", func() { page(f.Rusd) })
	cases.End()
}

// fill puts and deletes at random, compacts halfway, and returns the revision.
func fill(n *harness.Node) (revision int64) {
	r := rand.New(rand.NewSource(1))
	prefixes := []string{"/registry/pods/a/", "/registry/pods/b/", "/registry/leases/", "/registry/", "flat", hostile}
	for i := range 1500 {
		key := fmt.Sprint(prefixes[r.Intn(len(prefixes))], r.Intn(80))
		if r.Intn(6) == 0 {
			n.AskAll(&pb.DeleteRangeRequest{Key: []byte(key)})
		}
		revision = step.Get(n.Put(fmt.Sprint(prefixes[r.Intn(len(prefixes))], r.Intn(80)), make([]byte, r.Intn(6000))))
		if i == 750 {
			n.AskAll(&pb.CompactionRequest{Revision: revision, Physical: true})
		}
	}
	return revision
}

func du(rusd string, args ...string) (tree prefixUsage, revision int64) {
	out := step.Get(exec.Command(rusd, append([]string{"du", "-w", "json", "--depth=9"}, args...)...).Output())
	var report struct {
		Revision int64
		Tree     prefixUsage
	}
	step.Must(json.Unmarshal(out, &report))
	return report.Tree, report.Revision
}

func compare(rusd, server string) {
	n := harness.Single(harness.Opts{Bins: []string{server}})
	defer n.Kill()
	revision := fill(n)
	everything := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	all := step.Get(harness.Ask[*pb.RangeResponse](n, everything))
	var check func(source string, node prefixUsage)
	check = func(source string, node prefixUsage) {
		prefix := step.Get(strconv.Unquote(`"` + node.Prefix + `"`))
		var want prefixUsage
		for _, kv := range all.Kvs {
			if strings.HasPrefix(string(kv.Key), prefix) {
				want.Keys, want.Puts = want.Keys+1, want.Puts+kv.Version
				want.LiveBytes += int64(len(kv.Key) + len(kv.Value))
			}
		}
		if node.Keys != want.Keys || node.LiveBytes != want.LiveBytes || node.Puts != want.Puts {
			step.Failf("%s, prefix %q: du has %+v, a range read %+v", source, prefix, node, want)
		}
		for _, child := range node.Children {
			check(source, child)
		}
	}
	agrees := func(args ...string) {
		tree, at := du(rusd, args...)
		if at != revision || len(tree.Children) == 0 || tree.OldRevisions == 0 {
			step.Failf("%v: revision %d instead of %d, or too little in %+v", args, at, revision, tree)
		}
		check(strings.Join(args, " "), tree)
	}
	snapshot := filepath.Join(harness.TempDir(), filepath.Base(server)+".db")
	step.Get(n.SaveSnapshot(snapshot))
	agrees(snapshot)
	agrees(snapshot, "--prefix", "/registry/po")
	agrees("--endpoints", "127.0.0.1:"+strconv.Itoa(harness.FreePort())+","+n.Addr)
	if out, err := exec.Command(rusd, "du", n.Dir).CombinedOutput(); err == nil || !strings.Contains(string(out), "in use") {
		step.Failf("the directory of a running member: %v, %s", err, out)
	}
	n.Term()
	agrees(n.Dir)
}

// bufferedWrites checks that the database is not reported as smaller than its keys, although etcd's status says so.
func bufferedWrites(rusd, etcd string) {
	n := harness.Single(harness.Opts{Bins: []string{etcd}, Extra: []string{"--backend-batch-interval=1h"}})
	defer n.Kill()
	step.Get(n.Put("key", make([]byte, 1<<20)))
	var report struct {
		FileBytes int64 `json:"file_bytes"`
	}
	step.Must(json.Unmarshal(step.Get(exec.Command(rusd, "du", "-w", "json", "--endpoints", n.Addr).Output()), &report))
	if report.FileBytes < 1<<20 {
		step.Failf("a database of %d bytes holds a value of 1 MiB", report.FileBytes)
	}
}

// clicks uses the page, and puts the names of the checks that fail into its title.
const clicks = `<script>
const all = selector => [...document.querySelectorAll(selector)];
const texts = selector => all(selector).map(element => element.textContent).join(" ");
const tile = prefix => all("#map a").find(tile => tile.title.startsWith(prefix + "\n"));
// The event of a changed fragment would come only after the DOM is dumped.
const follow = link => { link.click(); window.onhashchange(); };
const area = element => element.offsetWidth * element.offsetHeight;
const checks = {};
checks.start = texts("#path a") === "All keys /registry/";
checks.escaped = texts("#map a").includes("<img") && !document.querySelector("img");
checks.utf8 = texts("#contents a").includes("größe/");
checks.nested = area(tile("/registry/pods/a/")) < area(tile("/registry/pods/"));
follow(tile("/registry/pods/"));
checks.full = (area(tile("/registry/pods/a/")) + area(tile("/registry/pods/b/"))) / area(byId("map")) > 0.98;
checks.largest = /^([ab]\/\d+ ?){10}$/.test(texts("#largest span"));
checks.sorted = ["a/ b/", "b/ a/"].every(want => (all("#contents button")[0].click(), texts("#contents a") === want));
follow(all("#path a")[0]);
checks.breadcrumb = texts("#contents span").includes("compact_rev_key");
document.title = "failed:" + Object.keys(checks).filter(name => !checks[name]);
</script>`

func page(rusd string) {
	chromium, err := exec.LookPath("chromium")
	step.Mustf(err, "apt-get install chromium")
	n := harness.Single(harness.Opts{Bins: []string{rusd}})
	defer n.Kill()
	fill(n)
	// As under Kubernetes, only one small key is left beside /registry/.
	n.AskAll(&pb.DeleteRangeRequest{Key: []byte("flat"), RangeEnd: []byte("flau")}, &pb.PutRequest{Key: []byte("compact_rev_key")})
	n.AskAll(&pb.CompactionRequest{Revision: step.Get(n.Put("/registry/größe/k", nil)), Physical: true})
	file := filepath.Join(harness.TempDir(), "du.html")
	du(rusd, "--endpoints", n.Addr, "--html", file)
	step.Must(os.WriteFile(file, append(step.Get(os.ReadFile(file)), clicks...), 0o600))
	dom := step.Get(exec.Command(chromium, "--headless", "--window-size=1280,900", "--no-sandbox", "--disable-gpu", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--host-resolver-rules=MAP * ~NOTFOUND",
		"--user-data-dir="+filepath.Join(harness.TempDir(), "chromium"), "--dump-dom", "file://"+file).Output())
	title := regexp.MustCompile("<title>.*</title>").Find(dom)
	if want := "<title>failed:</title>"; string(title) != want {
		step.Failf("got %s, want %s", title, want)
	}
}
