package http1

import (
	"fmt"
	"math/rand"
	"strings"
)

// A connection is all that a client says on one.
type connection struct {
	pieces  [][]byte
	methods []string
	// closes: the client closes its side when it has said all.
	closes bool
	text   string
}

func (c *connection) String() string {
	closes := ""
	if c.closes {
		closes = ", then closes its side"
	}
	return fmt.Sprintf("%d pieces%s\n%.1500q", len(c.pieces), closes, c.text)
}

func one[T any](r *rand.Rand, of ...T) T { return of[r.Intn(len(of))] }

// rarely is true one time in n.
func rarely(r *rand.Rand, n int) bool { return r.Intn(n) == 0 }

// odd are characters that ought to be escaped, and escapes that need not be.
func odd(r *rand.Rand) string {
	var out strings.Builder
	for n := r.Intn(6); n >= 0; n-- {
		out.WriteString(one(r, "a", "B", "7", "-", "~", "\"", "<", ">", "{", "}", "|", "\\", "^", "`", "[", "]", ";", ",", "@", "!",
			"$", "'", "(", ")", "*", "+", ":", "=", "é", "\xff", "%41", "%7e", "%22", "%25", "%3F", "%20", "%C3%A9", "#"))
	}
	return out.String()
}

// connect makes a connection. Behind TLS etcd has Go's server alone; without it one that hangs up on what does not
// begin as HTTP/1.
func connect(r *rand.Rand, secure bool) *connection {
	c := &connection{}
	var text strings.Builder
	count := 1 + r.Intn(3)
	if rarely(r, 2) {
		count = 1
	}
	for n := 1; n <= count; n++ {
		text.WriteString(c.request(r, n == count))
	}
	c.text = text.String()
	if secure && rarely(r, 20) {
		_, rest, _ := strings.Cut(c.text, "\n")
		c.text = one(r, "", "GARBAGE", "GET /version", "GET /version HTTP/2.0", "GET /a b HTTP/1.1", "GET version HTTP/1.1",
			"GET /%zz HTTP/1.1", "G@T / HTTP/1.1", "GET /version?"+strings.Repeat("a", r.Intn(100_000))+" HTTP/1.1") + "\r\n" + rest
	}
	rest := []byte(c.text)
	if rarely(r, 4) {
		for n := r.Intn(4); n > 0 && len(rest) > 1; n-- {
			at := 1 + r.Intn(len(rest)-1)
			c.pieces, rest = append(c.pieces, rest[:at]), rest[at:]
		}
	}
	c.pieces = append(c.pieces, rest)
	// A call to /v3 ends with its client, sooner or later, and so does etcd's check of its health.
	c.closes = !strings.Contains(c.text, "/v3") && !strings.Contains(c.text, "ealth") && rarely(r, 3)
	return c
}

// target is an address with what it is asked, and the type and text of a body.
func target(r *rand.Rand) (methods []string, address, kind, body string) {
	key := "/v2/keys/" + one(r, "a", "b", "c/d")
	if rarely(r, 2) {
		key += odd(r)
	}
	const form = "application/x-www-form-urlencoded"
	switch r.Intn(10) {
	case 0, 1:
		return []string{"PUT", "POST"}, key, form, "value=" + one(r, "1", "%22x%22", "a+b", "{\"port\":80}")
	case 2:
		return []string{"PUT"}, key + "?value=" + odd(r) + one(r, "", "&prevExist=true"), "", ""
	case 3:
		return []string{"DELETE", "GET", "HEAD"}, key + "?sorted=true&prevValue=" + odd(r), "", ""
	case 4:
		return []string{"GET", "HEAD"}, "/v2/keys" + one(r, "", "/") + "?sorted=true" + one(r, "", "&recursive=true", "&"), "", ""
	case 5:
		return []string{"POST"}, "/v3/kv/range", one(r, "", form, "application/json"), `{"key":"aw=="}`
	case 6:
		return []string{"POST"}, "/v3/kv/put", one(r, "", "application/json"), `{"key":"aw==","value":"` + one(r, "dg==", "") + `"}`
	case 7:
		return []string{"GET", "HEAD", "POST", "OPTIONS"}, one(r, "/health", "/%68ealth", "/health?serializable=true"), "", ""
	case 8:
		return []string{"GET", "PUT", "get", "FOO", "PATCH"}, "/" + one(r, "", "nothing", odd(r), "v2", "v3/nothing"), "", ""
	}
	return []string{"GET", "HEAD", "OPTIONS", "POST"}, "/version" + one(r, "", "?", "?"+odd(r), "/"), "", ""
}

// request is one that Go's server understands, or refuses in so many words.
func (c *connection) request(r *rand.Rand, last bool) string {
	methods, address, kind, body := target(r)
	method := one(r, methods...)
	c.methods = append(c.methods, method)
	if rarely(r, 20) {
		address = "http://" + one(r, "other", "db:2379", "u:p@x") + address
	}
	version := "HTTP/1.1"
	if last && rarely(r, 10) {
		version = "HTTP/1.0"
	}
	var head []string
	add := func(name, value string) {
		name = one(r, name, strings.ToLower(name), strings.ToUpper(name))
		head = append(head, name+one(r, ": ", ":", ":  ", ":\t")+value+one(r, "", "", " "))
	}
	switch r.Intn(40) {
	case 0:
	case 1:
		add("Host", "a")
		add("Host", "b")
	case 2:
		add("Host", one(r, "", "a b", "<x>", "[::1]:2379", "a/b"))
	default:
		add("Host", "x")
	}
	if last {
		add("Connection", one(r, "close", "Close", "te, close"))
	} else if rarely(r, 4) {
		add("Connection", one(r, "keep-alive", "te", ""))
	}
	if kind != "" {
		add("Content-Type", kind)
	}
	for n := r.Intn(4); n > 0; n-- {
		add(one(r, "Accept", "X-Odd_Name", "Cookie", "X-1"), one(r, "*/*", "", "a\r\n b\r\n\tc", strings.Repeat("x", 9000)))
	}
	if rarely(r, 4) {
		// Not in headers that etcd's gateway passes on: /v3 fails by them.
		add("X-Name", "é\xff")
	}
	if rarely(r, 30) {
		for n := r.Intn(3000); n > 0; n-- {
			head = append(head, fmt.Sprintf("X-Many-%d: %d", n, n))
		}
	}
	if rarely(r, 40) {
		head = append(head, one(r, "no colon", "A b: c", "A : b", ": b", "A\x01: b", "A: \x01", "Transfer-Encoding: gzip",
			"Content-Length: -1", "Content-Length: 1, 1", "Expect: more"))
	}
	if body != "" || method == "POST" || method == "PUT" {
		if version == "HTTP/1.1" && rarely(r, 4) {
			add("Transfer-Encoding", one(r, "chunked", "Chunked"))
			body = chunked(r, body)
		} else {
			add("Content-Length", fmt.Sprint(len(body)))
		}
		if rarely(r, 8) {
			add("Expect", one(r, "100-continue", "100-Continue"))
		}
	}
	r.Shuffle(len(head), func(i, j int) { head[i], head[j] = head[j], head[i] })
	newline := "\r\n"
	if rarely(r, 10) {
		newline = "\n"
	}
	return method + " " + address + " " + version + newline + strings.Join(head, newline) + newline + newline + body
}

// chunked is a body in chunks, some with what nobody reads.
func chunked(r *rand.Rand, body string) string {
	var out strings.Builder
	for body != "" {
		n := 1 + r.Intn(len(body))
		fmt.Fprintf(&out, one(r, "%x", "%X", "0%x")+one(r, "", ";a=b", " ")+"\r\n%s\r\n", n, body[:n])
		body = body[n:]
	}
	return out.String() + "0\r\n" + one(r, "", "", "X-Trailer: a\r\n") + "\r\n"
}
