package permissions

import (
	"path"
	"strings"
	"testing"
)

// A difference that is allowed for no row, or is like a row that is not asked, hides nothing and says nothing.
func TestAllowedDifferencesAreAboutRows(t *testing.T) {
	asked := map[string]bool{}
	for _, r := range allRows() {
		asked[r.name] = true
	}
	for _, k := range allowedDifferences {
		matches, known := 0, 0
		for name := range asked {
			if ok, err := path.Match(k.row, strings.ReplaceAll(name, "/", "|")); err != nil {
				t.Fatalf("%s: %v", k.row, err)
			} else if !ok {
				continue
			}
			matches++
			if k.like == nil || asked[k.like(name)] {
				known++
			}
		}
		if matches == 0 || known == 0 {
			t.Errorf("%s: %d rows match, %d of them are like another", k.row, matches, known)
		}
	}
}
