package raftlog

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"testing"
)

func TestOnlyACAOrACredentialTurnsTheVolumeOff(t *testing.T) {
	directory := t.TempDir()
	t.Setenv(volumeVariable, directory)
	write(t, filepath.Join(directory, volumeCA), "")
	write(t, filepath.Join(directory, volumeToken), "")
	for expected, all := range map[string][]Option{
		directory: {WithTLS(nil), WithTLS(&tls.Config{MinVersion: tls.VersionTLS12}), WithServerName("a")},
		"": {
			WithCAFile("a"), WithTokenFile("a"), WithCertificateFiles("a", "b"), WithTLS(&tls.Config{RootCAs: x509.NewCertPool()}),
			WithTLS(&tls.Config{InsecureSkipVerify: true}), WithTLS(&tls.Config{Certificates: make([]tls.Certificate, 1)}),
		},
	} {
		for at, option := range all {
			var o options
			option(&o)
			if err := o.useVolume(); err != nil || o.volume != expected {
				t.Errorf("option %d: expected the volume %q, got %q and %v", at, expected, o.volume, err)
			}
		}
	}
}
