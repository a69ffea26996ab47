package raftlog

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// fileCheckInterval is how often calls look at the files of certificates and tokens, unless one is denied.
	fileCheckInterval = time.Second
	fileBytesMax      = 4 << 20
	// Servers accept 16 KiB of headers.
	tokenBytesMax = 12 << 10
)

// An identity is the certificates and the token of an attempt. Without TLS it is zero. It is equal to the previous one unless a file
// has changed.
type identity struct {
	tls   *tls.Config
	token string
}

// identities follows the files of a client.
type identities struct {
	options *options

	mu        sync.Mutex
	checkedAt time.Time
	current   identity
	// pem is the content of the files of CA, certificate and key in current.
	pem [3]string
}

// newIdentities reads the files. It returns nil without TLS.
func newIdentities(o *options, hasTLS bool) (*identities, error) {
	if (o.certFile == "") != (o.keyFile == "") {
		return nil, errors.New("WithCertificateFiles needs both a certificate and a key")
	}
	if o.tls == nil && !hasTLS && o.caFile == "" {
		// A token must never be readable on the network.
		if o.tokenFile != "" || o.certFile != "" || o.serverName != "" {
			return nil, errors.New("tokens, certificates and server names need TLS: add WithCAFile, or give addresses that begin with https://")
		}
		return nil, nil
	}
	i := &identities{options: o, checkedAt: time.Now()}
	if err := i.readCertificates(); err != nil {
		return nil, err
	}
	return i, i.readToken()
}

// get returns the identity for the next attempt. It reads the files unless that was done within maxAge.
func (i *identities) get(maxAge time.Duration) identity {
	if i == nil {
		return identity{}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Since(i.checkedAt) >= maxAge {
		i.checkedAt = time.Now()
		// After an error, the previous version stays. A certificate and its key do not change at the same moment.
		_ = i.readCertificates()
		_ = i.readToken()
	}
	return i.current
}

func (i *identities) readToken() error {
	path := i.options.tokenFile
	if path == "" {
		return nil
	}
	token, err := readText(path)
	if err != nil {
		return err
	}
	token = strings.TrimSpace(token)
	if token == "" || len(token) > tokenBytesMax || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%s contains no token: it must have one word of 1 to %d ASCII characters", path, tokenBytesMax)
	}
	i.current.token = token
	return nil
}

func (i *identities) readCertificates() (err error) {
	o := i.options
	var files [3]string
	for at, path := range []string{o.caFile, o.certFile, o.keyFile} {
		if path == "" {
			continue
		}
		if files[at], err = readText(path); err != nil {
			return err
		}
	}
	isRenewal := i.current.tls != nil
	if isRenewal && files == i.pem {
		return nil
	}
	config := &tls.Config{}
	if o.tls != nil {
		config = o.tls.Clone()
	}
	config.NextProtos = []string{"h2"}
	if config.MinVersion == 0 {
		config.MinVersion = tls.VersionTLS13
	}
	if o.serverName != "" {
		config.ServerName = o.serverName
	}
	if o.caFile != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(files[0])) {
			return fmt.Errorf("%s contains no certificate: give the PEM file of a CA", o.caFile)
		}
	}
	if o.certFile != "" {
		pair, err := keyPair([]byte(files[1]), []byte(files[2]))
		if err != nil {
			return fmt.Errorf("%s and %s are not a certificate and its key, in PEM and without a passphrase: %w", o.certFile, o.keyFile, err)
		}
		if isRenewal && files[1] != i.pem[1] && !identifiesClient(pair, time.Now()) {
			return fmt.Errorf("%s is not valid for a client now", o.certFile)
		}
		// It is shown whichever CAs the server asks for, so that a wrong certificate is an error, and does not make the client anonymous.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	i.current.tls = config
	i.pem = files
	return nil
}

// keyPair accepts a chain that begins with the certificate or with its CA.
func keyPair(chain, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(chain, key)
	if err == nil {
		return pair, nil
	}
	var blocks [][]byte
	for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, pem.EncodeToMemory(block))
	}
	slices.Reverse(blocks)
	return tls.X509KeyPair(bytes.Join(blocks, nil), key)
}

func identifiesClient(pair tls.Certificate, now time.Time) bool {
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil || now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		return false
	}
	return len(leaf.ExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
}

// readText reads a file as editors save it: in UTF-8 or UTF-16, with or without byte-order marks.
func readText(path string) (string, error) {
	file, err := os.Open(path)
	if failed, ok := errors.AsType[*fs.PathError](err); ok && (strings.Contains(path, "-----BEGIN") || strings.HasPrefix(path, "eyJ")) {
		return "", fmt.Errorf("a key, certificate or token was given in place of a file name: %w", failed.Err)
	} else if err != nil {
		return "", err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, fileBytesMax+1))
	if err != nil {
		return "", err
	}
	if len(data) > fileBytesMax {
		return "", fmt.Errorf("%s has more than %d bytes: check the name of the file", path, fileBytesMax)
	}
	data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return "", fmt.Errorf("%s is not text: %w", path, err)
	}
	// Joined files have further marks.
	return strings.ReplaceAll(string(data), "\ufeff", ""), nil
}
