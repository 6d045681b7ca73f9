// Command judge runs programs that judge an etcd server from outside.
package main

import (
	"fmt"
	"io"
	"os"

	"rusd/e2e/harness"
	"rusd/e2e/judge/authority"
	"rusd/e2e/judge/authtable"
	"rusd/e2e/judge/badinput"
	"rusd/e2e/judge/behind"
	"rusd/e2e/judge/chaos"
	"rusd/e2e/judge/check"
	"rusd/e2e/judge/crowd"
	"rusd/e2e/judge/damage"
	"rusd/e2e/judge/dashboard"
	"rusd/e2e/judge/diff"
	"rusd/e2e/judge/discovery"
	"rusd/e2e/judge/door"
	"rusd/e2e/judge/du"
	"rusd/e2e/judge/gateway"
	"rusd/e2e/judge/grown"
	"rusd/e2e/judge/heal"
	"rusd/e2e/judge/history"
	"rusd/e2e/judge/http1"
	"rusd/e2e/judge/importing"
	"rusd/e2e/judge/incidents"
	"rusd/e2e/judge/join"
	"rusd/e2e/judge/k8sload"
	"rusd/e2e/judge/kill"
	"rusd/e2e/judge/kubernetes"
	"rusd/e2e/judge/leases"
	"rusd/e2e/judge/locks"
	"rusd/e2e/judge/memory"
	"rusd/e2e/judge/mixed"
	"rusd/e2e/judge/offline"
	"rusd/e2e/judge/ports"
	"rusd/e2e/judge/powercut"
	"rusd/e2e/judge/pprof"
	"rusd/e2e/judge/randomops"
	"rusd/e2e/judge/shares"
	"rusd/e2e/judge/snapshot"
	"rusd/e2e/judge/soak"
	"rusd/e2e/judge/top"
	"rusd/e2e/judge/upgrade"
	v2 "rusd/e2e/judge/v2"
	"rusd/e2e/judge/versus"
	"rusd/e2e/judge/watch"
	"rusd/e2e/judge/watchload"
	"rusd/e2e/step"
)

var commands = []harness.Command{
	authority.Command,
	authtable.Command,
	badinput.Command,
	behind.Command,
	chaos.Command,
	check.Command,
	crowd.Command,
	damage.Command,
	dashboard.Command,
	diff.Command,
	discovery.Command,
	door.Command,
	du.Command,
	gateway.Command,
	grown.Command,
	heal.Command,
	history.Command,
	http1.Command,
	importing.Command,
	incidents.Command,
	join.Command,
	k8sload.Command,
	kill.Command,
	kubernetes.Command,
	kubernetes.StorageCommand,
	leases.Command,
	leases.WritesCommand,
	locks.Command,
	memory.Command,
	mixed.Command,
	k8sload.NoMaintenanceCommand,
	offline.Command,
	ports.Command,
	powercut.Command,
	pprof.Command,
	randomops.Command,
	shares.Command,
	snapshot.Command,
	soak.Command,
	top.Command,
	upgrade.Command,
	v2.Command,
	versus.Command,
	watch.Command,
	watchload.Command,
}

func named(name string) *harness.Command {
	for i := range commands {
		if commands[i].Name == name {
			return &commands[i]
		}
	}
	return nil
}

func list(to io.Writer) {
	fmt.Fprintln(to, "usage: scripts/judge.sh NAME [flags]   (NAME -h lists a judge's flags)")
	for _, c := range commands {
		fmt.Fprintf(to, "  %-18s %s\n", c.Name, c.Help)
	}
}

func main() {
	// Not in the table above, which it runs through itself.
	commands = append(commands, harness.Command{
		Name:     "short",
		Help:     "those of the judges above that end within half a minute, one after the other",
		Programs: []harness.Program{harness.Rusd, harness.Etcd},
		Run:      runShort,
	})
	args := os.Args[1:]
	if len(args) == 0 {
		list(os.Stdout)
		return
	}
	// For scripts/judge.sh: which programs to build for a judge, and the flags that name them.
	programs := args[0] == "-programs"
	if programs {
		args = args[1:]
	}
	command := named(args[0])
	if command == nil {
		list(os.Stderr)
		os.Exit(2)
	}
	if programs {
		for _, p := range command.Programs {
			fmt.Printf("%s=%s\n", p.Flag, p.Binary)
		}
		return
	}
	harness.CleanupOnSignal()
	flags := harness.NewFlags(*command, args[1:])
	if err := step.Try(func() {
		defer harness.Cleanup()
		command.Run(flags)
		flags.RequireMatch()
		if !command.Damages {
			harness.NoFalseAlarm()
		}
	}); err != nil {
		flags.Fail(err)
	}
}
