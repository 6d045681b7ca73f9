package docs

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	flagsPage   = "docs/flags.md"
	metricsPage = "docs/operations/monitor.md"
	alertRules  = "docs/alerts.yml"
)

// foreignFlags are flags of other programs that the text mentions without their command.
var foreignFlags = []string{
	"bump-revision", "mark-compacted", // etcdutl
	"physical", "auth-jwt-token", // etcdctl
	"endpoint", "peers", "ca-file", "username", // etcdctl for the v2 API
	"next-cluster-version-compatible", // etcd 3.4
	"etcd-upgrade",                    // kubeadm
	"etcd-prefix",                     // kube-apiserver
	"no-block",                        // systemctl
}

// Where names are defined.
var (
	serverFlag    = regexp.MustCompile("(?m)^\\| `--([^`]+)`")
	commandOption = regexp.MustCompile(`Opt\(\s*"([a-z-]+)"|#\[argh\((?:option|switch).*\s+(?:pub\S* )?(\w+):`)
	toolFlag      = regexp.MustCompile(`\.(?:Bool|Int|Int64|Uint64|Float64|String|Duration|Func|\w*Var)\((?:[^",]+, )?"([a-z-]+)"|add_argument\("--([a-z-]+)"`)
	metricLiteral = regexp.MustCompile(`"((?:etcd|rusd|process|go|grpc)_[a-z0-9_]+)"`)
	ownMetric     = regexp.MustCompile(`= "(rusd_[a-z0-9_]+)",`)
	firstColumn   = regexp.MustCompile(`(?m)^(\w+)\t`)
)

// Where names are used.
var (
	flagUse      = regexp.MustCompile(`(?:^|[\s"'])--([a-z][a-z0-9.-]*[a-z0-9])`)
	variableUse  = regexp.MustCompile(`\b((?:ETCD|RUSD)_[A-Z0-9_]*[A-Z0-9])\b`)
	metricUse    = regexp.MustCompile(`(\^?)\b((?:etcd|rusd|process|go|grpc)_[a-z0-9_]*)(\*?)(\.\w)?`)
	seriesSuffix = regexp.MustCompile(`_(bucket|sum|count)$`)
	commandEnd   = regexp.MustCompile(`[|;]|&&|\$\(`)
	commandStart = regexp.MustCompile(`^\s*(?:- |until |while |sudo |ExecStart=|[A-Z_]+=\S* )*`)
)

type set map[string]bool

// add takes the non-empty groups of every match.
func (s set) add(pattern *regexp.Regexp, text string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		for _, name := range match[1:] {
			if name != "" {
				s[name] = true
			}
		}
	}
}

// A repository is its documents, and the names that they may use.
type repository struct {
	files                           fs.FS
	pages                           map[string]page
	serverFlags, options, toolFlags set
	variables, metrics, ownMetrics  set
}

func load(files fs.FS) (*repository, error) {
	r := &repository{files, map[string]page{}, set{"help": true}, set{"help": true}, set{}, set{}, set{}, set{}}
	return r, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if slices.Contains([]string{".git", "target", "e2e/bin", "e2e/out"}, name) || strings.HasSuffix(name, ".etcd") {
				return fs.SkipDir
			}
			return nil
		}
		if !slices.Contains([]string{".md", ".yml", ".rs", ".go", ".py", ".sh", ".tsv"}, path.Ext(name)) {
			return nil
		}
		content, err := fs.ReadFile(files, name)
		r.index(name, string(content))
		return err
	})
}

func (r *repository) index(name, text string) {
	switch extension := path.Ext(name); {
	case name == flagsPage:
		r.serverFlags.add(serverFlag, text)
		r.variables.add(variableUse, text)
		r.pages[name] = parse(text)
	case extension == ".md":
		r.pages[name] = parse(text)
	case name == alertRules:
		r.pages[name] = page{text: text}
	case strings.HasPrefix(name, "testdata/metrics-"):
		r.metrics.add(firstColumn, text)
	case extension == ".rs" && (strings.HasPrefix(name, "src/") || strings.HasPrefix(name, "crates/")):
		r.options.add(commandOption, text)
		r.metrics.add(metricLiteral, text)
		r.ownMetrics.add(ownMetric, text)
		r.variables.add(variableUse, text)
	case strings.HasPrefix(name, "scripts/"):
		r.variables.add(variableUse, text)
	case extension == ".go" || extension == ".py":
		r.toolFlags.add(toolFlag, text)
	}
}

// problems lists what is wrong in all documents.
func (r *repository) problems() (all []string) {
	for name, p := range r.pages {
		for _, problem := range slices.Concat(r.brokenLinks(name, p), r.unknownFlags(p), r.unknownNames(p)) {
			all = append(all, name+": "+problem)
		}
	}
	for metric := range r.ownMetrics {
		if !strings.Contains(r.pages[metricsPage].text, metric) {
			all = append(all, fmt.Sprintf("%s: %s is not described", metricsPage, metric))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (r *repository) brokenLinks(name string, p page) (problems []string) {
	for _, match := range link.FindAllStringSubmatch(p.prose, -1) {
		if strings.Contains(match[1], ":") {
			continue // An absolute URL.
		}
		file, anchor, _ := strings.Cut(match[1], "#")
		target := name
		if file != "" {
			target = path.Join(path.Dir(name), file)
		}
		if _, err := fs.Stat(r.files, target); err != nil {
			problems = append(problems, "no file "+match[1])
		} else if anchor != "" && !r.pages[target].anchors[anchor] {
			problems = append(problems, "no heading "+match[1])
		}
	}
	return problems
}

func (r *repository) unknownFlags(p page) (problems []string) {
	for _, code := range p.code {
		for _, command := range commandEnd.Split(code, -1) {
			words := strings.Fields(commandStart.ReplaceAllString(command, ""))
			for _, match := range flagUse.FindAllStringSubmatch(command, -1) {
				if len(words) > 0 && !r.accepts(words, match[1]) {
					problems = append(problems, "no flag --"+match[1])
				}
			}
		}
	}
	return problems
}

// accepts reports whether a command has a flag. The commands of other programs are not checked.
func (r *repository) accepts(words []string, flag string) bool {
	option := r.options[flag] || r.options[strings.ReplaceAll(flag, "-", "_")]
	switch program := path.Base(words[0]); {
	case strings.HasPrefix(words[0], "--"):
		return r.serverFlags[flag] || option || r.toolFlags[flag] || slices.Contains(foreignFlags, flag)
	case program != "rusd" && program != "etcd":
		return true
	case strings.HasPrefix(words[1], "-"):
		return r.serverFlags[flag]
	default:
		return option
	}
}

func (r *repository) unknownNames(p page) (problems []string) {
	for _, match := range variableUse.FindAllStringSubmatch(p.text, -1) {
		if !r.variables[match[1]] {
			problems = append(problems, "no variable "+match[1])
		}
	}
	for _, match := range metricUse.FindAllStringSubmatch(p.text, -1) {
		name, isPrefix, isFile := match[2], match[1]+match[3] != "", match[4] != ""
		if !isFile && !r.hasMetric(name, isPrefix) {
			problems = append(problems, "no metric "+name)
		}
	}
	return problems
}

// hasMetric takes a name, or its beginning as in `go_*` and `grep ^go_`.
func (r *repository) hasMetric(name string, isPrefix bool) bool {
	for known := range r.metrics {
		if known == name || known == seriesSuffix.ReplaceAllString(name, "") || isPrefix && strings.HasPrefix(known, name) {
			return true
		}
	}
	return false
}
