package quorate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

const devEndpoints = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303"

var (
	// A token is longer than a label of a host name, so a misplaced one does not reach the name server.
	endpointPattern = regexp.MustCompile(`(?i)^(?:(https?)://)?(?:\[([\da-f:.]+)\]|((?:[\w-]{1,63}\.)*[\w-]{0,63}))(?::(\d+))?/?$`)
	headerPattern   = regexp.MustCompile(`^[!-~]+$`)
)

// access is what the options and their files say about the cluster at one time.
type access struct {
	endpoints []string
	token     string
	// tls is nil for plain text.
	tls *tls.Config
}

// accessSource reads the files again while the client runs, so that tokens and CAs can be replaced.
type accessSource struct {
	options Options

	mu          sync.Mutex
	last        access
	readAt      time.Time
	lastProblem string
}

// current returns the last valid version, and reads the files at most once a second.
func (s *accessSource) current() access {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.readAt) < time.Second {
		return s.last
	}
	s.readAt = time.Now()
	next, err := readAccess(s.options)
	if err == nil && (next.tls == nil) != (s.last.tls == nil) {
		err = invalid("credentials file: a change between TLS and plain text needs a restart")
	}
	if err == nil {
		s.last = next
		s.lastProblem = ""
	} else if err.Error() != s.lastProblem {
		s.lastProblem = err.Error()
		s.options.Logger.Warn("quorate: using the previous credentials", "error", err)
	}
	return s.last
}

type credentialsFile struct {
	Endpoints  []string `json:"endpoints"`
	Token      string   `json:"token"`
	CA         string   `json:"ca"`
	ServerName string   `json:"server_name"`
}

func readAccess(options Options) (access, error) {
	var file credentialsFile
	if options.Credentials != "" {
		text, err := readText("credentials file", options.Credentials)
		if err != nil {
			return access{}, err
		}
		if json.Unmarshal([]byte(text), &file) != nil || len(file.Endpoints) == 0 || file.Token == "" {
			return access{}, invalid("credentials file %s: it is not JSON in UTF-8 with endpoints and a token; "+
				"`quorate token create --credentials FILE` writes a valid file", options.Credentials)
		}
	}
	token, err := readToken(options, file)
	if err != nil {
		return access{}, err
	}
	listed := strings.Join(file.Endpoints, ",")
	needsTLS := options.TLS || options.CAFile != "" || options.CertFile != "" || file.CA != "" ||
		strings.Contains(strings.ToLower(listed), "https://")
	endpoints, usesTLS, err := parseEndpoints(cmp.Or(options.Endpoints, listed, devEndpoints), needsTLS)
	if err != nil || !usesTLS {
		return access{endpoints: endpoints, token: token}, err
	}
	config, err := readTLS(options, file)
	return access{endpoints, token, config}, err
}

func readToken(options Options, file credentialsFile) (string, error) {
	token := cmp.Or(options.Token, file.Token)
	if options.TokenFile != "" {
		var err error
		if token, err = readText("token file", options.TokenFile); err != nil {
			return "", err
		}
	} else if token == "" {
		return "", nil
	}
	token = strings.TrimSpace(token)
	if !headerPattern.MatchString(token) {
		return "", invalid("token: it is empty, or contains a space or another character that no token has")
	}
	return token, nil
}

func readTLS(options Options, file credentialsFile) (*tls.Config, error) {
	config := &tls.Config{ServerName: file.ServerName}
	authorities := file.CA
	if authorities == "" && options.CAFile != "" {
		var err error
		if authorities, err = readText("CA file", options.CAFile); err != nil {
			return nil, err
		}
	}
	if file.CA != "" || options.CAFile != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(authorities)) {
			return nil, invalid("CA: the credentials file or the CA file has no valid certificate in PEM")
		}
	}
	if options.CertFile != "" {
		certificate, err := tls.LoadX509KeyPair(options.CertFile, options.KeyFile)
		if err != nil {
			return nil, invalid("client certificate: %v", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func readText(setting, path string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", invalid("%s: %v", setting, err)
	}
	return strings.TrimPrefix(string(data), "\uFEFF"), nil
}

// parseEndpoints returns the addresses with their ports, and whether connections use TLS.
// Its errors do not repeat the text, which could be a token.
func parseEndpoints(text string, needsTLS bool) ([]string, bool, error) {
	malformed := invalid(`endpoints: give addresses, such as "10.0.0.1:7300,10.0.0.2:7300"`)
	var addresses []string
	schemes := map[string]bool{"https": needsTLS}
	for word := range strings.FieldsSeq(strings.ReplaceAll(text, ",", " ")) {
		if ip, err := netip.ParseAddr(word); err == nil && ip.Is6() {
			word = "[" + word + "]"
		}
		parts := endpointPattern.FindStringSubmatch(word)
		if parts == nil {
			return nil, false, malformed
		}
		host := parts[2] + parts[3]
		port := cmp.Or(parts[4], "7300")
		number, err := strconv.ParseUint(port, 10, 16)
		if err != nil || number == 0 || strings.Trim(host, "0123456789") == "" {
			return nil, false, malformed
		}
		schemes[strings.ToLower(parts[1])] = true
		addresses = append(addresses, net.JoinHostPort(host, port))
	}
	if len(addresses) == 0 {
		return nil, false, malformed
	}
	if schemes["https"] && schemes["http"] {
		return nil, false, invalid("endpoints: write https:// instead of http://, because other settings require TLS")
	}
	return addresses, schemes["https"], nil
}
