package docs

import (
	"fmt"
	"regexp"
	"strings"
)

// A page is a Markdown file, split into prose and code.
type page struct {
	text    string
	prose   string   // without code blocks and spans
	code    []string // each code span, and each line of a block with its continuation lines
	anchors map[string]bool
}

var (
	fencedBlock  = regexp.MustCompile("(?ms)^ *```.*?\n(.*?)^ *```$")
	indentedCode = regexp.MustCompile(`(?m)^\n((?: {4}.*\n)+)`)
	codeSpan     = regexp.MustCompile("`([^`]+)`")
	heading      = regexp.MustCompile(`(?m)^#+ (.*)`)
	link         = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
)

func parse(text string) page {
	p := page{text: text, prose: text, anchors: map[string]bool{}}
	for _, block := range []*regexp.Regexp{fencedBlock, indentedCode} {
		for _, found := range block.FindAllStringSubmatch(p.prose, -1) {
			p.code = append(p.code, strings.Split(strings.ReplaceAll(found[1], "\\\n", " "), "\n")...)
		}
		p.prose = block.ReplaceAllString(p.prose, "\n")
	}
	for _, found := range heading.FindAllStringSubmatch(p.prose, -1) {
		p.addAnchor(found[1])
	}
	for _, found := range codeSpan.FindAllStringSubmatch(p.prose, -1) {
		p.code = append(p.code, found[1])
	}
	p.prose = codeSpan.ReplaceAllString(p.prose, "code")
	return p
}

// addAnchor follows GitHub's rule, which numbers repeated headings.
func (p page) addAnchor(title string) {
	base := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
	anchor := base
	for n := 1; p.anchors[anchor]; n++ {
		anchor = fmt.Sprintf("%s-%d", base, n)
	}
	p.anchors[anchor] = true
}
