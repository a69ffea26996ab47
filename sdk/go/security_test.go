//go:build linux

package raftlog

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"raftlog.io/sdk/go/internal/testcluster"
)

const rules = `
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
rules:
  - {who: {commonName: ada}, may: [submit, read]}
  - {who: {commonName: bob}, may: [submit, read]}
  - {who: {serviceAccount: shop/checkout}, may: [submit, read]}
  - {who: {serviceAccount: shop/billing}, may: [submit, read]}
  - {who: {serviceAccount: shop/acme}, may: [submit, read], prefixes: [acme/]}
`

var encode = base64.RawURLEncoding.EncodeToString

// issuer signs tokens as a Kubernetes cluster does.
type issuer struct{ key *ecdsa.PrivateKey }

func (i issuer) published() string {
	point := must(i.key.PublicKey.Bytes())
	return fmt.Sprintf(`{"issuer":"https://kubernetes","keys":{"keys":[{"kty":"EC","crv":"P-256","alg":"ES256","use":"sig","kid":"a","x":%q,"y":%q}]}}`,
		encode(point[1:33]), encode(point[33:]))
}

func (i issuer) token(account string, lifetime time.Duration) string {
	claims := fmt.Appendf(nil, `{"iss":"https://kubernetes","aud":["raftlog.io/shop/orders"],"sub":"system:serviceaccount:shop:%s","exp":%d}`,
		account, time.Now().Add(lifetime).Unix())
	signed := encode([]byte(`{"alg":"ES256","kid":"a"}`)) + "." + encode(claims)
	hash := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, i.key, hash[:])
	return signed + "." + encode(append(must(r, err).FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...))
}

func TestCertificatesAndTokensFollowTheirFiles(t *testing.T) {
	t.Parallel()
	cluster := testcluster.New(t, 1)
	directory := t.TempDir()
	ctx := t.Context()
	path := func(name string) string { return filepath.Join(directory, name) }
	for _, words := range []string{
		"ca peer-ca", "ca client-ca", "ca other-ca", "issue --member node " + cluster.Host, "issue ada", "issue bob", "issue --ca other-ca eve",
	} {
		command := exec.Command(testcluster.Binary(t, "raftctl"), strings.Fields("cert "+words)...)
		command.Dir = directory
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", words, err, output)
		}
	}
	tokens := issuer{must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))}
	write(t, filepath.Join(cluster.NodeDirectory(0), "token-keys.json"), tokens.published())
	write(t, path("access.yaml"), rules)
	cluster.NodeFlags = []string{"--tls-cert", path("node.crt"), "--tls-key", path("node.key"), "--tls-ca", path("peer-ca.crt"),
		"--client-ca", path("client-ca.crt"), "--access", path("access.yaml")}
	cluster.StartAll()
	address := cluster.Addresses[0]
	trust := WithCAFile(path("peer-ca.crt"))
	submitter := func(client *Client) string {
		index := must(client.Append(ctx, operation("x"))).FirstIndex
		return must(client.Read(ctx, Selection{From: index, To: index})).Operations[0].Submitter
	}

	t.Run("certificate", func(t *testing.T) {
		install := func(name, kind string) {
			// As an editor on Windows saves it.
			write(t, path("own."+kind), "\ufeff"+strings.ReplaceAll(string(must(os.ReadFile(path(name+"."+kind)))), "\n", "\r\n"))
		}
		install("ada", "crt")
		install("ada", "key")
		client := connect(t, address, trust, WithServerName("node"), WithCertificateFiles(path("own.crt"), path("own.key")))
		equal(t, submitter(client), "cn:ada")
		install("bob", "crt")
		client.connections.identities.get(0)
		equal(t, submitter(client), "cn:ada")
		install("bob", "key")
		testcluster.Eventually(t, "the new certificate", func() bool { return submitter(client) == "cn:bob" })
	})
	t.Run("certificate of a callback", func(t *testing.T) {
		var current atomic.Pointer[tls.Certificate]
		install := func(name string) {
			pair := must(tls.LoadX509KeyPair(path(name+".crt"), path(name+".key")))
			current.Store(&pair)
		}
		install("eve")
		get := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current.Load(), nil }
		client := connect(t, address, trust, WithTLS(&tls.Config{GetClientCertificate: get}))
		_, err := client.Read(ctx, Selection{})
		fails(t, err, ReasonUnauthenticated, NotAppended)
		install("ada")
		testcluster.Eventually(t, "the new certificate", func() bool {
			_, err := client.Read(ctx, Selection{})
			return err == nil
		})
	})
	t.Run("token", func(t *testing.T) {
		expired := tokens.token("checkout", -time.Hour)
		write(t, path("token"), expired)
		client := connect(t, "https://"+address, trust, WithTokenFile(path("token")))
		_, err := client.Append(ctx, operation("x"))
		if fails(t, err, ReasonUnauthenticated, NotAppended); strings.Contains(err.Error(), expired) {
			t.Errorf("the error has the token: %v", err)
		}
		// A denial makes the client look at the file at once.
		write(t, path("token"), tokens.token("checkout", time.Hour)+"\n")
		equal(t, submitter(client), "serviceaccount:shop/checkout")
		write(t, path("token"), "")
		client.connections.identities.get(0)
		equal(t, submitter(client), "serviceaccount:shop/checkout")
		write(t, path("token"), tokens.token("billing", time.Hour))
		testcluster.Eventually(t, "the new token", func() bool { return submitter(client) == "serviceaccount:shop/billing" })
		write(t, path("token"), tokens.token("stranger", time.Hour))
		_, err = connect(t, address, trust, WithTokenFile(path("token"))).Read(ctx, Selection{})
		fails(t, err, ReasonForbidden, NotAppended)
	})
	t.Run("loads within prefixes", func(t *testing.T) {
		write(t, path("token"), tokens.token("acme", time.Hour))
		client := connect(t, address, trust, WithTokenFile(path("token")))
		must(client.Append(ctx, NewOperation{Subject: "acme/1", Data: []byte("x")}))
		equal(t, len(must(client.Read(ctx, Selection{Subjects: []string{"acme/1"}})).Operations), 1)
		_, err := client.Read(ctx, Selection{Subjects: []string{"globex/1"}})
		fails(t, err, ReasonForbidden, NotAppended)
	})
	for words, options := range map[string][]Option{
		"UNAUTHENTICATED":      {trust},
		"not trusted here":     {WithCAFile(path("other-ca.crt"))},
		"is not for elsewhere": {trust, WithServerName("elsewhere")},
		"signed by no CA":      {trust, WithCertificateFiles(path("eve.crt"), path("eve.key"))},
	} {
		_, err := connect(t, address, options...).Append(ctx, operation("x"))
		if OutcomeOf(err) != NotAppended || !strings.Contains(err.Error(), words) || strings.Contains(err.Error(), "deadline") {
			t.Errorf("expected %q at once: %v", words, err)
		}
	}
}
