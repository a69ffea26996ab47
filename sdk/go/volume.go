package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

const (
	defaultVolume = "/var/run/secrets/raftlog.io"
	// volumeVariable names another directory. Set and empty, it says that there is none.
	volumeVariable = "RAFTLOG_SECRETS_DIR"
	volumeCA       = "ca.crt"
	volumeToken    = "token"
)

// useVolume takes the CA and the token from the volume of the pod, if there is one. The volume is used whole or not at all, so that its
// token reaches only servers of its CA.
func (o *options) useVolume() error {
	directory, isSet := os.LookupEnv(volumeVariable)
	if !isSet {
		directory = defaultVolume
	}
	if directory == "" || o.hasTrustOrIdentity() {
		return nil
	}
	// With the dot, a file is an error too.
	if _, err := os.Stat(directory + "/."); err != nil && isSet {
		return fmt.Errorf("cannot use %s, which %s names: %w; mount the volume there, or set the variable to nothing", directory,
			volumeVariable, errors.Unwrap(err))
	} else if found, err := os.Stat(directory); err != nil || !found.IsDir() {
		return nil
	}
	ca := filepath.Join(directory, volumeCA)
	token := filepath.Join(directory, volumeToken)
	const half = "%s has %s but no %s: mount a volume with both, or give a CA, a credential or an http:// address"
	switch lacksCA, lacksToken := isMissing(ca), isMissing(token); {
	case lacksCA && lacksToken:
		return nil
	case lacksCA:
		return fmt.Errorf(half, directory, volumeToken, volumeCA)
	case lacksToken:
		return fmt.Errorf(half, directory, volumeCA, volumeToken)
	}
	o.volume = directory
	o.caFile = ca
	o.tokenFile = token
	return nil
}

// hasTrustOrIdentity reports whether the program says which servers to trust, or who the client is.
func (o *options) hasTrustOrIdentity() bool {
	if o.caFile != "" || o.certFile != "" || o.keyFile != "" || o.tokenFile != "" {
		return true
	}
	c := o.tls
	return c != nil && (c.RootCAs != nil || c.InsecureSkipVerify || c.VerifyPeerCertificate != nil || c.VerifyConnection != nil ||
		len(c.Certificates) > 0 || c.GetClientCertificate != nil)
}

// isMissing is false for a file that may not be read, so that the attempt to read it says why.
func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// volumeAdvice ends the message about a failed handshake. Nothing in the program shows where its settings for TLS come from.
func (o *options) volumeAdvice() string {
	if o.volume == "" {
		return ""
	}
	return " (the client uses the volume " + o.volume + ": mount that of this cluster, or give a CA or an http:// address)"
}
