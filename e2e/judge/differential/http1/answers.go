package http1

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// chunkedFrom is the length from which on etcd sends an answer in chunks. One whose length is known has it here.
const chunkedFrom = 2048

// own are values that say something of the moment, not of the request.
var own = regexp.MustCompile(`(Date|X-Raft-Index|X-Raft-Term): [^\r]*|"(raft_term)":"\d+"`)

var (
	framing  = regexp.MustCompile(`\r\n(Content-Length|Transfer-Encoding): [^\r]*`)
	metadata = regexp.MustCompile(`\r\nGrpc-Metadata-[^\r]*`)
)

// compared is what a server has said to requests with these methods, without what may differ.
func compared(raw string, methods []string) string {
	var out strings.Builder
	for len(raw) > 0 {
		head, rest, whole := strings.Cut(raw, "\r\n\r\n")
		if !whole {
			out.WriteString(raw)
			break
		}
		status := strings.SplitN(head+"  ", " ", 3)[1]
		method := ""
		if status != "100" && len(methods) > 0 {
			method, methods = methods[0], methods[1:]
		}
		body := ""
		length, chunked := field(head, "Content-Length"), field(head, "Transfer-Encoding") == "chunked"
		switch n, err := strconv.Atoi(length); {
		case method == "HEAD" || status == "100" || status == "204" || status == "304":
		case chunked:
			body, rest = unchunked(rest)
		case err == nil:
			n = min(n, len(rest))
			body, rest = rest[:n], rest[n:]
		default:
			body, rest = rest, ""
		}
		if n, _ := strconv.Atoi(length); len(body) > chunkedFrom || method == "HEAD" && n > chunkedFrom {
			head = framing.ReplaceAllString(head, "")
		}
		// Behind TLS etcd's gateway has another of Go's gRPC servers, which is all that these tell.
		head = metadata.ReplaceAllString(head, "")
		head = own.ReplaceAllString(head, "$1: …")
		body = own.ReplaceAllString(body, `"$2":…`)
		fmt.Fprintf(&out, "%s\n\n%s|\n", strings.ReplaceAll(head, "\r\n", "\n"), body)
		raw = rest
	}
	return out.String()
}

// field is the value of a header, by its name letter by letter.
func field(head, name string) string {
	_, rest, _ := strings.Cut(head, "\r\n"+name+": ")
	value, _, _ := strings.Cut(rest, "\r\n")
	return value
}

// unchunked is a body without its chunks' lengths, and what follows it.
func unchunked(raw string) (body, rest string) {
	for {
		line, after, ok := strings.Cut(raw, "\r\n")
		n, err := strconv.ParseUint(line, 16, 31)
		if !ok || err != nil || int(n)+2 > len(after) {
			return body + "(cut)", ""
		}
		body, raw = body+after[:n], after[n+2:]
		if n == 0 {
			return body, raw
		}
	}
}
