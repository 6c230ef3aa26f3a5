package quorate

import (
	"cmp"
	"log/slog"
	"os"
	"regexp"
	"time"
)

// Options configure a [Client]. An empty field has the value of its environment variable.
// Without any of them, the client uses the cluster of `quorate dev`.
type Options struct {
	// Credentials is the path of a credentials file (QUORATE_CREDENTIALS). The client follows its changes.
	Credentials string
	// Endpoints are addresses of members, separated by commas (QUORATE_ENDPOINTS). They replace those of the
	// credentials. The default port is 7300, and https:// turns on TLS.
	Endpoints string
	// Token (QUORATE_TOKEN) or the token in TokenFile (QUORATE_TOKEN_FILE) replaces that of the credentials.
	// The variables are ignored if one of these fields or Credentials is set.
	Token, TokenFile string
	// TLS turns on TLS (QUORATE_TLS). Without other CAs, the client trusts those of the system.
	TLS bool
	// CAFile turns on TLS with the CAs in this file (QUORATE_TLS_CA_FILE), unless the credentials have CAs.
	CAFile string
	// CertFile (QUORATE_CLIENT_CERT_FILE) and KeyFile (QUORATE_CLIENT_KEY_FILE) turn on mTLS.
	CertFile, KeyFile string
	// Namespace contains the services and keys (QUORATE_NAMESPACE).
	Namespace string
	// ClientID names this program among the callers of a service, and in the output of a drain.
	ClientID string
	// PreferZone keeps weighted picks and calls in this zone while it has instances, and otherwise in PreferRegion.
	PreferZone, PreferRegion string
	// NoDiscovery limits the client to its endpoints, such as a load balancer.
	NoDiscovery bool
	// Timeout limits each request with all its attempts. The default is 10 seconds.
	Timeout time.Duration
	// Logger gets the failures of background work. The default is [slog.Default].
	Logger *slog.Logger
}

var clientIDPattern = regexp.MustCompile(`^[!-~]{0,64}$`)

// complete returns the options with the values of the environment and the defaults.
func (o Options) complete() (Options, error) {
	if o.Credentials == "" && o.Token == "" && o.TokenFile == "" {
		o.Token = os.Getenv("QUORATE_TOKEN")
		o.TokenFile = os.Getenv("QUORATE_TOKEN_FILE")
	}
	o.Credentials = cmp.Or(o.Credentials, os.Getenv("QUORATE_CREDENTIALS"))
	o.Endpoints = cmp.Or(o.Endpoints, os.Getenv("QUORATE_ENDPOINTS"))
	o.CAFile = cmp.Or(o.CAFile, os.Getenv("QUORATE_TLS_CA_FILE"))
	o.CertFile = cmp.Or(o.CertFile, os.Getenv("QUORATE_CLIENT_CERT_FILE"))
	o.KeyFile = cmp.Or(o.KeyFile, os.Getenv("QUORATE_CLIENT_KEY_FILE"))
	o.Namespace = cmp.Or(o.Namespace, os.Getenv("QUORATE_NAMESPACE"))
	o.Timeout = cmp.Or(o.Timeout, 10*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	switch os.Getenv("QUORATE_TLS") {
	case "true":
		o.TLS = true
	case "false", "":
	default:
		return o, invalid("environment variable QUORATE_TLS: write true or false")
	}
	switch {
	case o.Token != "" && o.TokenFile != "":
		return o, invalid("token: a token file is set as well; set only one of them")
	case (o.CertFile == "") != (o.KeyFile == ""):
		return o, invalid("client certificate: give both the certificate file and the key file")
	case !clientIDPattern.MatchString(o.ClientID):
		return o, invalid("client id: give at most 64 ASCII characters without spaces")
	case o.Timeout < 0:
		return o, invalid("timeout: give a duration above 0")
	}
	return o, nil
}

// hostName returns the name of this host, cut to the length that members accept.
func hostName() string {
	name, _ := os.Hostname()
	return name[:min(len(name), 64)]
}
