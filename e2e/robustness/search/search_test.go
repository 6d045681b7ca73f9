package search

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

func TestATimeoutIsNeverAPass(t *testing.T) {
	const none = -1
	for name, c := range map[string]struct {
		calls, hangsAt, illegalAt int
		want                      Result
	}{
		"no timeout":                 {16, none, none, Result{porcupine.Ok, false}},
		"illegal":                    {16, none, 15, Result{porcupine.Illegal, false}},
		"a late timeout":             {16, 8, none, Result{porcupine.Ok, true}},
		"a timeout in an eighth":     {16, 2, none, Result{porcupine.Ok, true}},
		"a timeout in every history": {16, 1, none, Result{porcupine.Unknown, true}},
		"nothing left to check":      {2, 0, none, Result{porcupine.Unknown, true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			model := porcupine.Model{
				Init: func() any { return nil },
				Step: func(state, input, _ any) (bool, any) {
					if input == c.hangsAt {
						time.Sleep(3 * time.Second)
					}
					return input != c.illegalAt, state
				},
			}
			var calls []porcupine.Operation
			for i := range c.calls {
				calls = append(calls, porcupine.Operation{Input: i, Call: int64(2 * i), Return: int64(2*i + 1)})
			}
			if got := Run(model, calls, time.Second, func(n int) []porcupine.Operation { return calls[:n] }); got != c.want {
				t.Errorf("%+v, want %+v", got, c.want)
			}
		})
	}
}
