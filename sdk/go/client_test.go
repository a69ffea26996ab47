package raftlog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAddresses(t *testing.T) {
	for list, want := range map[string]string{
		"a:1":                          "[a:1] false",
		" a:1..3, http://a:2/,[::1]:4": "[a:1 a:2 a:3 [::1]:4] false",
		"a:1,https://b:2":              "[a:1 b:2] true",
	} {
		addresses, given, err := parseAddresses(list)
		equal(t, fmt.Sprint(must(addresses, err), given.hasHTTPS), want)
	}
	for _, list := range []string{"", "a", ":1", "a:0", "a:65536", "a:3..1", "a:1..300", "ftp://a:1", "a:1/path", "https://ada:secret@a:1"} {
		if _, err := New(list); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", list, err)
		}
	}
}

func TestUnusableCredentialsAreRefusedWithoutShowingThem(t *testing.T) {
	words := filepath.Join(t.TempDir(), "words")
	utf16 := filepath.Join(t.TempDir(), "utf16")
	write(t, words, "two secret words")
	write(t, utf16, "\xff\xfet\x00o\x00k\x00\r\x00\n\x00")
	for want, opts := range map[string][]Option{
		"need TLS":              {WithTokenFile(utf16)},
		"contains no token":     {WithTLS(nil), WithTokenFile(words)},
		"in place of a file":    {WithTLS(nil), WithTokenFile("eyJsecret")},
		"contains no certif":    {WithCAFile(words)},
		"are not a certificate": {WithTLS(nil), WithCertificateFiles(words, words)},
		"both a certificate":    {WithTLS(nil), WithCertificateFiles(words, "")},
	} {
		if _, err := New("127.0.0.1:1", opts...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("expected %q: %v", want, err)
		}
	}
	equal(t, connect(t, "https://127.0.0.1:1", WithTokenFile(utf16)).connections.identities.get(0).token, "tok")
}

func TestAddressesThatAreNoNodesAreSkipped(t *testing.T) {
	t.Parallel()
	// serve greets each connection, and keeps it open.
	serve := func(greeting string) string {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		t.Cleanup(func() { listener.Close() })
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				defer conn.Close()
				fmt.Fprint(conn, greeting)
			}
		}()
		return listener.Addr().String()
	}
	web := serve("HTTP/1.1 400 Bad Request\r\n\r\n")
	silent := serve("")
	node := (&fakeNode{}).start(t)
	equal(t, must(connect(t, web+","+silent+","+node).Append(t.Context(), operation("x"))).FirstIndex, 1)
	for want, address := range map[string]string{"does not speak gRPC": web, "answers without TLS": "https://" + node} {
		if _, err := connect(t, address).Append(t.Context(), operation("x")); OutcomeOf(err) != NotAppended || !strings.Contains(err.Error(), want) {
			t.Errorf("expected %q: %v", want, err)
		}
	}
	_, err := connect(t, silent, WithTimeout(100*time.Millisecond)).Append(t.Context(), operation("x"), WithIdempotencyKey("k"))
	fails(t, err, "", NotAppended)
	equal(t, errors.Is(err, context.DeadlineExceeded), true)
}

func TestDelaysGrowAndSkipUnreachableAddresses(t *testing.T) {
	delays := func(c class) string {
		tries := attempts{addresses: 2}
		var all []time.Duration
		for range 7 {
			delay, _ := tries.next(&failure{class: c}, 0)
			all = append(all, delay)
		}
		return fmt.Sprint(all)
	}
	equal(t, delays(temporary), "[10ms 20ms 40ms 80ms 160ms 200ms 200ms]")
	equal(t, delays(unreached), "[0s 10ms 0s 20ms 0s 40ms 0s]")
}
