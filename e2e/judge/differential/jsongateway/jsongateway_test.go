package jsongateway

import (
	"strings"
	"testing"

	"rusd/e2e/harness"
)

func TestEveryLineOfTheTablesIsARequest(t *testing.T) {
	for name, table := range map[string]string{"requests.txt": plainTable, "certificates.txt": certificateTable} {
		all := harness.WebRequests(table)
		if len(all) == 0 {
			t.Fatalf("%s: no requests", name)
		}
		for _, r := range all {
			if r.Method != strings.ToUpper(r.Method) || r.Path[0] != '/' {
				t.Errorf("%s:%d is %q of %q", name, r.Line, r.Method, r.Path)
			}
		}
	}
}
