package permissions

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

func login(user string) func(*side) string { return func(s *side) string { return s.login(user) } }

func saved(name string) func(*side) string { return func(s *side) string { return s.saved[name] } }

func fixed(token string) func(*side) string { return func(*side) string { return token } }

// callersOf lists who calls in a mode.
func callersOf(o *options, sides []*side) []caller {
	switch o.mode {
	case "simple":
		return []caller{
			{name: "root", token: login("root")},
			{name: "adm", token: login("adm")},
			{name: "alice", token: login("alice")},
			{name: "alice-hdr", token: login("alice"), field: "authorization"},
			{name: "bob", token: login("bob")},
			{name: "carol", token: login("carol")},
			{name: "dave", token: login("dave")},
			{name: "anonymous"},
			{name: "empty", token: fixed("")},
			{name: "garbage", token: fixed("garbage")},
			{name: "foreign", token: fixed("abcdefghijklmnop.12")},
			{name: "expired", token: saved("expired")},
			{name: "deleted", token: saved("deleted")},
		}
	case "jwt":
		// with signs what stands in a user's token once more, when it was changed.
		with := func(user string, alg string, change func(map[string]any)) func(*side) string {
			return func(s *side) string {
				c := claimsOf(s.login(user))
				change(c)
				return s.machine.sign(alg, c)
			}
		}
		claims := func(change func(map[string]any)) func(*side) string { return with("alice", "RS256", change) }
		none := func(map[string]any) {}
		other := newJWTMaker("")
		return []caller{
			{name: "root", token: login("root")},
			{name: "alice", token: login("alice")},
			{name: "carol", token: login("carol")},
			{name: "anonymous"},
			{name: "garbage", token: fixed("a.b.c")},
			{name: "resigned", token: claims(none)},
			{name: "oldrev", token: claims(func(c map[string]any) { c["revision"] = 1 })},
			{name: "newrev", token: claims(func(c map[string]any) { c["revision"] = 1_000_000 })},
			{name: "norev", token: claims(func(c map[string]any) { delete(c, "revision") })},
			{name: "noname", token: claims(func(c map[string]any) { delete(c, "username") })},
			{name: "stranger", token: claims(func(c map[string]any) { c["username"] = "stranger" })},
			{name: "expired", token: claims(func(c map[string]any) { c["exp"] = time.Now().Add(-time.Minute).Unix() })},
			{name: "noexp", token: claims(func(c map[string]any) { delete(c, "exp") })},
			{name: "unsigned", token: with("root", "none", none)},
			{name: "hmac", token: with("root", "HS256", none)},
			{name: "otherkey", token: func(s *side) string { return other.sign("RS256", claimsOf(s.login("root"))) }},
		}
	}
	// Certificates: one connection per common name, and tokens beside certificates.
	for _, s := range sides {
		for _, cn := range []string{"root", "alice", "carol", "nopw", "stranger", ""} {
			t := step.Get(harness.ClientCert(s.node.TLS, cn))
			s.byName[cn+" "] = s.node.Keep(t)
		}
	}
	return []caller{
		{name: "root", cert: "root "},
		{name: "alice", cert: "alice "},
		{name: "carol", cert: "carol "},
		{name: "nopw", cert: "nopw "},
		{name: "stranger", cert: "stranger "},
		{name: "nocn", cert: " "},
		{name: "root-carol", cert: "carol ", token: login("root")}, // a token counts before the name
		{name: "bad-root", cert: "root ", token: fixed("garbage")},
	}
}

// jwtMaker has the keys of a server's JWT tokens, to make tokens that it should refuse.
type jwtMaker struct {
	key      *rsa.PrivateKey
	pub, prv string
	pubPEM   []byte
}

func newJWTMaker(dir string) *jwtMaker {
	key := step.Get(rsa.GenerateKey(rand.Reader, 2048))
	m := &jwtMaker{key: key}
	if dir == "" {
		return m
	}
	der := step.Get(x509.MarshalPKIXPublicKey(&key.PublicKey))
	m.pub, m.prv = filepath.Join(dir, "jwt.pub"), filepath.Join(dir, "jwt.key")
	m.pubPEM = pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
	prv := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	step.Must(os.WriteFile(m.pub, m.pubPEM, 0o600))
	step.Must(os.WriteFile(m.prv, prv, 0o600))
	return m
}

func (m *jwtMaker) flag() string {
	return fmt.Sprintf("jwt,pub-key=%s,priv-key=%s,sign-method=RS256,ttl=5m", m.pub, m.prv)
}

func (m *jwtMaker) sign(alg string, claims map[string]any) string {
	head := step.Get(json.Marshal(map[string]string{"alg": alg, "typ": "JWT"}))
	e := base64.RawURLEncoding
	text := e.EncodeToString(head) + "." + e.EncodeToString(step.Get(json.Marshal(claims)))
	sum := sha256.Sum256([]byte(text))
	var sig []byte
	switch alg {
	case "RS256":
		sig = step.Get(rsa.SignPKCS1v15(rand.Reader, m.key, crypto.SHA256, sum[:]))
	case "HS256": // the public key as the secret: a well-known trick
		h := hmac.New(sha256.New, m.pubPEM)
		h.Write([]byte(text))
		sig = h.Sum(nil)
	}
	return text + "." + e.EncodeToString(sig)
}

func claimsOf(token string) map[string]any {
	body := step.Get(base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1]))
	claims := map[string]any{}
	step.Must(json.Unmarshal(body, &claims))
	return claims
}
