// Command judge runs the end-to-end tests, which use rusd and etcd as processes. e2e/README.md describes their groups.
package main

import (
	"fmt"
	"io"
	"os"

	"rusd/e2e/harness"
	"rusd/e2e/judge/differential/bboltfile"
	"rusd/e2e/judge/differential/discovery"
	"rusd/e2e/judge/differential/http1"
	"rusd/e2e/judge/differential/jsongateway"
	"rusd/e2e/judge/differential/locks"
	"rusd/e2e/judge/differential/permissions"
	"rusd/e2e/judge/differential/ports"
	"rusd/e2e/judge/differential/randomcalls"
	"rusd/e2e/judge/differential/upgradecheck"
	"rusd/e2e/judge/differential/v2api"
	"rusd/e2e/judge/differential/watch"
	"rusd/e2e/judge/faults/badinput"
	"rusd/e2e/judge/faults/binaryswap"
	"rusd/e2e/judge/faults/filedamage"
	"rusd/e2e/judge/faults/kill"
	"rusd/e2e/judge/faults/powercut"
	"rusd/e2e/judge/faults/storerepair"
	"rusd/e2e/judge/load/fairness"
	"rusd/e2e/judge/load/k8sload"
	"rusd/e2e/judge/load/leases"
	"rusd/e2e/judge/load/manyclients"
	"rusd/e2e/judge/load/memory"
	"rusd/e2e/judge/load/soak"
	"rusd/e2e/judge/load/watchload"
	"rusd/e2e/judge/operations/carotation"
	"rusd/e2e/judge/operations/catchup"
	"rusd/e2e/judge/operations/dashboard"
	"rusd/e2e/judge/operations/du"
	"rusd/e2e/judge/operations/history"
	"rusd/e2e/judge/operations/incidents"
	"rusd/e2e/judge/operations/join"
	"rusd/e2e/judge/operations/kubernetes"
	"rusd/e2e/judge/operations/mixedcluster"
	"rusd/e2e/judge/operations/offlinetools"
	"rusd/e2e/judge/operations/pprof"
	"rusd/e2e/judge/operations/snapshot"
	"rusd/e2e/judge/operations/takeover"
	"rusd/e2e/judge/operations/top"
	"rusd/e2e/judge/operations/upgrade"
	"rusd/e2e/robustness"
	"rusd/e2e/step"
)

// commands are in the order of their names.
var commands = []harness.Command{
	carotation.Command,
	permissions.Command,
	badinput.Command,
	catchup.Command,
	robustness.Chaos,
	upgradecheck.Command,
	manyclients.Command,
	filedamage.Command,
	dashboard.Command,
	randomcalls.Command,
	discovery.Command,
	binaryswap.Command,
	du.Command,
	jsongateway.Command,
	bboltfile.Command,
	storerepair.Command,
	history.Command,
	http1.Command,
	takeover.Command,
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
	mixedcluster.Command,
	k8sload.NoMaintenanceCommand,
	offlinetools.Command,
	ports.Command,
	powercut.Command,
	pprof.Command,
	robustness.RandomOps,
	fairness.Command,
	snapshot.Command,
	soak.Command,
	top.Command,
	upgrade.Command,
	v2api.Command,
	robustness.Versus,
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
