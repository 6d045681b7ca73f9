package main

import (
	"fmt"
	"html"
	"strings"
)

// Chart geometry, in pixels.
const (
	chartWidth   = 760
	barLeft      = 310
	barWidthMax  = 350
	barHeight    = 14
	legendHeight = 48
	pairHeight   = 44
)

// The chart paints its own background, so it is legible whether or not the page follows the system's colour scheme.
const chartStyle = `<style>
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.card { fill: #ffffff; stroke: #d0d7de } .rusd { fill: #1f6feb } .other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .card { fill: #161b22; stroke: #30363d } .rusd { fill: #58a6ff }
}
</style>
`

// chart draws a pair of bars for each figure, all of which must be costs. Each pair has its own linear scale.
func chart(reference string, figures []comparison) string {
	var svg strings.Builder
	text := func(x, y float64, anchor, content string) {
		fmt.Fprintf(&svg, `<text x="%.0f" y="%.0f" text-anchor="%s">%s</text>`+"\n", x, y, anchor, html.EscapeString(content))
	}
	bar := func(class string, x, y, width float64, label string) {
		fmt.Fprintf(&svg, `<rect class="%s" x="%.0f" y="%.0f" width="%.1f" height="%d"/>`+"\n", class, x, y, width, barHeight)
		text(x+width+6, y+barHeight-2, "start", label)
	}
	height := legendHeight + pairHeight*len(figures) + 4
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d">`+"\n", chartWidth, height)
	svg.WriteString(chartStyle)
	fmt.Fprintf(&svg, `<rect class="card" x="0.5" y="0.5" width="%d" height="%d" rx="6"/>`+"\n", chartWidth-1, height-1)
	text(barLeft-12, 28, "end", "Shorter is better")
	bar("rusd", barLeft, 16, barHeight, rusdName)
	bar("other", barLeft+80, 16, barHeight, reference)
	for i, c := range figures {
		y, scale := float64(legendHeight+pairHeight*i), barWidthMax/max(c.rusd, c.reference)
		ofRusd, ofReference := c.texts()
		if c.run == "" {
			text(barLeft-12, y+barHeight+5, "end", c.label)
		} else {
			text(barLeft-12, y+barHeight-2, "end", c.label)
			fmt.Fprintf(&svg, `<text x="%d" y="%.0f" text-anchor="end" style="font-size: 10px">%s</text>`+"\n",
				barLeft-12, y+2*barHeight-1, html.EscapeString(strings.ReplaceAll(c.run, "`", "")))
		}
		bar("rusd", barLeft, y, max(c.rusd*scale, 1), ofRusd)
		bar("other", barLeft, y+barHeight+2, max(c.reference*scale, 1), ofReference)
	}
	svg.WriteString("</svg>\n")
	return svg.String()
}
