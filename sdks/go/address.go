package geminga

import (
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
)

const defaultPort = "8650"

// parseAddress takes host, host:port, and URLs of http and https, and returns host:port.
func parseAddress(text string) (address string, https bool, err *Error) {
	wrong := failure(ErrUnavailable, "%.200q is not a server address: expected http://host:port", text)
	wrong.Retry = RetryNever
	authority, port := text, defaultPort
	if scheme, rest, isURL := strings.Cut(text, "://"); isURL {
		authority, https = rest, scheme == "https"
		if port = map[string]string{"http": "80", "https": "443"}[scheme]; port == "" {
			return "", false, wrong
		}
	}
	authority, _, _ = strings.Cut(authority, "/")
	if _, err := netip.ParseAddr(authority); err == nil {
		return net.JoinHostPort(authority, port), https, nil
	}
	parsed, failed := url.Parse("http://" + authority)
	if failed != nil || parsed.Hostname() == "" || parsed.Host != authority || strings.HasSuffix(authority, ":") {
		return "", false, wrong
	}
	if parsed.Port() != "" {
		port = parsed.Port()
	}
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return "", false, wrong
	}
	return net.JoinHostPort(parsed.Hostname(), port), https, nil
}

func parseServers(text string) (addresses []string, https bool, err *Error) {
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		address, secure, err := parseAddress(part)
		if err != nil {
			return nil, false, err
		}
		if len(addresses) > 0 && secure != https {
			return nil, false, refusal(ReasonInvalidRequest, "either all server addresses begin with https://, or none")
		}
		addresses, https = append(addresses, address), secure
	}
	if len(addresses) == 0 {
		return nil, false, refusal(ReasonInvalidRequest, "no server address is given")
	}
	return addresses, https, nil
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}
