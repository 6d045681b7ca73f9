package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"rusd/e2e/step"
)

// Certs are the files of a throw-away CA and one certificate for every role.
type Certs struct {
	CA, Cert, Key string
	Client        *tls.Config
}

// MakeCerts writes a CA and a certificate into dir: for these names and IP addresses, or for loopback.
func MakeCerts(dir string, names ...string) *Certs {
	caKey := step.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	ca := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "judge CA"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(48 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign}
	caDER := step.Get(x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey))
	key := step.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	leaf := &x509.Certificate{SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "judge"},
		NotBefore: ca.NotBefore, NotAfter: ca.NotAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{"localhost"}}
	if len(names) > 0 {
		leaf.IPAddresses, leaf.DNSNames = nil, nil
	}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			leaf.IPAddresses = append(leaf.IPAddresses, ip)
		} else {
			leaf.DNSNames = append(leaf.DNSNames, name)
		}
	}
	der := step.Get(x509.CreateCertificate(rand.Reader, leaf, ca, &key.PublicKey, caKey))
	kb := step.Get(x509.MarshalECPrivateKey(key))
	c := &Certs{CA: filepath.Join(dir, "ca.crt"), Cert: filepath.Join(dir, "one.crt"), Key: filepath.Join(dir, "one.key")}
	for _, f := range []struct {
		path, kind string
		der        []byte
	}{{c.CA, "CERTIFICATE", caDER}, {c.Cert, "CERTIFICATE", der}, {c.Key, "EC PRIVATE KEY", kb}} {
		step.Must(os.WriteFile(f.path, pem.EncodeToMemory(&pem.Block{Type: f.kind, Bytes: f.der}), 0o600))
	}
	pair := step.Get(tls.LoadX509KeyPair(c.Cert, c.Key))
	pool := x509.NewCertPool()
	caCert := step.Get(x509.ParseCertificate(caDER))
	pool.AddCert(caCert)
	c.Client = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool, MinVersion: tls.VersionTLS12}
	authorities.Store(c.Client, &authority{ca, caKey})
	return c
}

// authority signs further client certificates.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

var authorities sync.Map // *tls.Config of MakeCerts to *authority

// ClientCert makes, by the CA behind a configuration of MakeCerts, a client with this common name.
func ClientCert(base *tls.Config, cn string) (*tls.Config, error) {
	a, ok := authorities.Load(base)
	if !ok {
		return nil, errors.New("no CA behind this configuration")
	}
	by := a.(*authority)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	leaf := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: cn},
		NotBefore: by.cert.NotBefore, NotAfter: by.cert.NotAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	der, err := x509.CreateCertificate(rand.Reader, leaf, by.cert, &key.PublicKey, by.key)
	if err != nil {
		return nil, err
	}
	t := base.Clone()
	t.Certificates = []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}
	return t, nil
}
