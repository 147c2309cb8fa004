package wardlock

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const defaultAddress = "http://127.0.0.1:7400"

// variable returns the value of an environment variable, without the white space around it.
func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// parseGateways returns the gateways with these addresses, or else those of the environment.
func parseGateways(addresses []string) ([]*gateway, error) {
	if addresses = splitList(strings.Join(addresses, ",")); len(addresses) == 0 {
		addresses = splitList(variable("WARDLOCK_SERVER"))
	}
	if len(addresses) == 0 {
		addresses = []string{defaultAddress}
	}
	var gateways []*gateway
	for _, address := range addresses {
		base := strings.TrimSuffix(strings.TrimRight(address, "/"), "/api/v1")
		u, err := url.Parse(base)
		if err == nil && u.User != nil {
			return nil, newError(ErrInvalid, nil, "the address %q has a user: pass a token instead", u.Redacted())
		}
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || !hasHostAndPort(u) || strings.ContainsAny(base, "?#") {
			return nil, newError(ErrInvalid, nil, "the address %q is not a URL such as https://wl1:7400", address)
		}
		gateways = append(gateways, &gateway{address: u.String(), url: u})
	}
	return gateways, nil
}

func splitList(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// hasHostAndPort reports whether a URL has a host, and either the default port or a valid one.
func hasHostAndPort(u *url.URL) bool {
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return u.Hostname() != "" && (u.Port() == "" || err == nil && port > 0)
}

// inOrderByEnvironment returns the default of [Dialer.InOrder].
func inOrderByEnvironment() (bool, error) {
	value := variable("WARDLOCK_SERVER_ORDER")
	switch strings.ToLower(value) {
	case "", "random":
		return false, nil
	case "listed":
		return true, nil
	}
	return false, newError(ErrInvalid, nil, `WARDLOCK_SERVER_ORDER must be "random" or "listed", and is %q`, value)
}

func (d Dialer) token(ctx context.Context) (string, error) {
	if d.Token != nil {
		return d.Token(ctx)
	}
	if d.TokenFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(d.TokenFile)
	if err != nil {
		return "", err
	}
	words := strings.Fields(strings.TrimPrefix(string(text), "\uFEFF"))
	if len(words) != 1 {
		return "", errors.New(d.TokenFile + " must contain one token and nothing else")
	}
	return words[0], nil
}

func (d Dialer) tlsConfig() (*tls.Config, error) {
	if d.TLS != nil {
		config := d.TLS.Clone()
		config.NextProtos = nil // a WebSocket needs HTTP/1.1
		return config, nil
	}
	config := new(tls.Config)
	if d.Certs == "" {
		return config, nil
	}
	ca, err := readPEM(d.Certs, "ca.pem", "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	config.RootCAs = x509.NewCertPool()
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, errors.New("ca.pem contains no certificate")
	}
	chain, err := readPEM(d.Certs, "client.pem", "CERTIFICATE")
	if errors.Is(err, fs.ErrNotExist) {
		return config, nil
	} else if err != nil {
		return nil, err
	}
	privateKey, err := readPEM(d.Certs, "client.key", "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(chain, privateKey)
	if err != nil {
		return nil, fmt.Errorf("client.pem with client.key: %w", err)
	}
	// With Certificates, crypto/tls would hold back a certificate from another CA, and the gateway would report
	// that there is none.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return config, nil
}

// readPEM reads a file as tools and editors save it: DER of the given type, or PEM in UTF-8 or UTF-16, whose blocks may
// be joined without a line break.
func readPEM(directory, name, typeOfDER string) ([]byte, error) {
	const begin = "-----BEGIN "
	content, err := os.ReadFile(filepath.Join(directory, name))
	if err != nil {
		return nil, err
	}
	// PEM is ASCII, so dropping all other bytes removes a byte order mark and decodes UTF-16.
	text := string(slices.DeleteFunc(bytes.Clone(content), func(b byte) bool { return b == 0 || b >= 0x80 }))
	if !strings.Contains(text, begin) {
		return pem.EncodeToMemory(&pem.Block{Type: typeOfDER, Bytes: content}), nil
	}
	var plain []byte
	for line := range strings.Lines(strings.NewReplacer(begin, "\n"+begin, "\r\n", "\n", "\r", "\n").Replace(text)) {
		plain = append(append(plain, strings.TrimSpace(line)...), '\n')
	}
	return plain, nil
}
