package top

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// screenLimit is how long a screen may take to show something. It covers a timeout and a refresh of the member list.
const screenLimit = 20 * time.Second

// script runs a program with its process ID in a file, and then reports on it and on the terminal's modes.
const script = `before=$(stty -g); sh -c 'echo $$ >pid; exec "$@"' sh "$@"; code=$?
[ "$(stty -g)" = "$before" ] && echo "exit $code, modes restored"; read -r _`

// A terminal is a tmux server of its own, with one pane of 80×24.
type terminal struct{ dir string }

func openTerminal(command ...string) *terminal {
	if _, err := exec.LookPath("tmux"); err != nil {
		step.Failf("tmux is needed: apt-get install tmux")
	}
	t := &terminal{step.Get(os.MkdirTemp(harness.TempDir(), "tmux"))}
	t.tmux(append([]string{"-f", os.DevNull, "new-session", "-d", "-x80", "-y24", "-c", t.dir, "sh", "-c", script, "sh"}, command...)...)
	return t
}

func (t *terminal) command(args ...string) *exec.Cmd {
	return exec.Command("tmux", append([]string{"-S", filepath.Join(t.dir, "socket")}, args...)...)
}

func (t *terminal) tmux(args ...string) string {
	out, err := t.command(args...).CombinedOutput()
	if err != nil {
		step.Failf("tmux %v: %v: %s", args, err, out)
	}
	return string(out)
}

// close hangs up. It may be called twice.
func (t *terminal) close() { _ = t.command("kill-server").Run() }

func (t *terminal) press(key string) { t.tmux("send-keys", key) }

func (t *terminal) pid() int {
	return step.Get(strconv.Atoi(strings.TrimSpace(string(step.Get(os.ReadFile(filepath.Join(t.dir, "pid")))))))
}

// shows waits until the screen matches all the regular expressions, in which ^ and $ are the ends of lines.
func (t *terminal) shows(patterns ...string) { t.showsWithin(screenLimit, patterns...) }

func (t *terminal) showsWithin(limit time.Duration, patterns ...string) {
	step.Must(harness.Eventually(limit, func() error {
		screen := t.tmux("capture-pane", "-p", "-J")
		for _, pattern := range patterns {
			if !regexp.MustCompile("(?m)" + pattern).MatchString(screen) {
				return fmt.Errorf("no %q on the screen:\n%s", pattern, screen)
			}
		}
		return nil
	}))
}

// isRestored waits until the program has exited with this code, and has left the terminal as it found it.
func (t *terminal) isRestored(code int) {
	t.shows(fmt.Sprintf("exit %d, modes restored", code))
	if state := t.tmux("display-message", "-p", "#{alternate_on} #{cursor_flag}"); state != "0 1\n" {
		step.Failf("alternate screen and cursor are %q, want 0 and 1", state)
	}
}
