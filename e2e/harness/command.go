package harness

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/step"
)

// Command is one judge.
type Command struct {
	Name, Help string
	Programs   []Program
	Run        func(*Flags)
	// Damages: it does harm to stores. Any other judge fails if a member doubts one.
	Damages bool
}

// Program is a flag that names a program, which the judge starts.
type Program struct {
	Flag, Usage string
	// Binary is what scripts/judge.sh builds for the flag: rusd, failpoints (rusd with them), etcd, etcdctl, etcdutl
	// or grow.
	Binary   string
	Optional bool
}

var (
	Rusd    = Program{Flag: "rusd", Binary: "rusd", Usage: "the server under judgement"}
	Server  = Program{Flag: "server", Binary: "rusd", Usage: "the server under judgement"}
	Etcd    = Program{Flag: "etcd", Binary: "etcd", Usage: "etcd 3.5.17, the reference"}
	Etcdctl = Program{Flag: "etcdctl", Binary: "etcdctl", Usage: "etcdctl"}
	Etcdutl = Program{Flag: "etcdutl", Binary: "etcdutl", Usage: "etcdutl"}
)

// Unless makes the program one that may be left out, and says what then happens.
func (p Program) Unless(without string) Program {
	p.Optional, p.Usage = true, p.Usage+"; without it "+without
	return p
}

// Flags are a judge's: its programs, --keep-logs, and those that it adds before it calls Parse.
type Flags struct {
	filter *Filter
	*flag.FlagSet
	command Command
	args    []string

	// After Parse: the programs by their absolute paths, whichever flag has named them.
	Rusd, Etcd, Etcdctl, Etcdutl, Grow string
}

// NewFlags are those of a command that is called with these arguments.
func NewFlags(c Command, args []string) *Flags {
	f := &Flags{FlagSet: flag.NewFlagSet(c.Name, flag.ExitOnError), command: c, args: args}
	for _, p := range c.Programs {
		f.StringVar(f.path(p), p.Flag, "", p.Usage)
	}
	f.BoolVar(&KeepLogs, "keep-logs", false, "keep logs and data")
	return f
}

func (f *Flags) path(p Program) *string {
	switch p.Binary {
	case "rusd", "failpoints":
		return &f.Rusd
	case "etcd":
		return &f.Etcd
	case "etcdctl":
		return &f.Etcdctl
	case "etcdutl":
		return &f.Etcdutl
	case "grow":
		return &f.Grow
	}
	panic("no program " + p.Binary)
}

// Parse reads the arguments, and ends the judge when a program is missing.
func (f *Flags) Parse() {
	f.FlagSet.Parse(f.args)
	var needed []string
	missing := false
	for _, p := range f.command.Programs {
		path := f.path(p)
		if !p.Optional {
			needed = append(needed, "--"+p.Flag)
			missing = missing || *path == ""
		}
		if *path != "" {
			abs, err := filepath.Abs(*path)
			if err != nil {
				f.Fail(err)
			}
			*path = abs
		}
	}
	if missing {
		last := len(needed) - 1
		if last == 0 {
			f.Fail(fmt.Errorf("%s is needed", needed[0]))
		}
		f.Fail(fmt.Errorf("%s and %s are needed", strings.Join(needed[:last], ", "), needed[last]))
	}
}

// ProgramsOf are the flags that give another judge these programs.
func (f *Flags) ProgramsOf(c Command) (args []string) {
	for _, p := range c.Programs {
		if path := *f.path(p); path != "" {
			args = append(args, "--"+p.Flag, path)
		}
	}
	return args
}

// Fail says why the judge failed, and ends it.
func (f *Flags) Fail(err error) {
	fmt.Fprintf(os.Stderr, "%s: FAILED: %v\n", f.command.Name, err)
	os.Exit(1)
}

// Seeds adds --seed and --seeds. The function plays them one after the other, and tells what came of each.
func (f *Flags) Seeds(usually int) func(play func(seed int64) string) {
	first, count := f.Int64("seed", 1, "first seed"), f.Int("seeds", usually, "how many seeds, from --seed up")
	return func(play func(seed int64) string) {
		for seed := *first; seed < *first+int64(*count); seed++ {
			began, name := time.Now(), fmt.Sprintf("seed %d", seed)
			step.During(name, func() { fmt.Printf("%s: %s, %.1fs\n", name, play(seed), time.Since(began).Seconds()) })
		}
	}
}

// Only adds --only.
func (f *Flags) Only(what string) *Filter {
	f.filter = &Filter{}
	f.StringVar(&f.filter.Text, "only", "", "only "+what+" whose name contains this")
	return f.filter
}

// Filter selects parts of a test by name.
type Filter struct {
	// Text is what a name must contain.
	Text    string
	matched bool
}

// Matches tells whether the part of this name is to run.
func (f *Filter) Matches(name string) bool {
	matches := strings.Contains(name, f.Text)
	f.matched = f.matched || matches
	return matches
}

// RequireMatch fails if --only was given and selected nothing, so that a misspelt name does not pass.
func (f *Flags) RequireMatch() {
	if f.filter != nil && f.filter.Text != "" && !f.filter.matched {
		step.Failf("nothing matches --only %q", f.filter.Text)
	}
}
