package lines

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
)

// The SASL settings of ../../README.md. Mechanism is empty without SASL.
var (
	Mechanism = os.Getenv("LOGIN_MECHANISM")
	User      = os.Getenv("LOGIN_USER")
	Password  = os.Getenv("LOGIN_PASSWORD")
)

// TLS returns nil if the listener has no TLS.
func TLS() *tls.Config {
	path := os.Getenv("LOGIN_AUTHORITY")
	if path == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if text, err := os.ReadFile(path); err != nil || !config.RootCAs.AppendCertsFromPEM(text) {
		log.Fatalf("no certificate in %s: %v", path, err)
	}
	if path := os.Getenv("LOGIN_CERTIFICATE"); path != "" {
		pair, err := tls.LoadX509KeyPair(path, os.Getenv("LOGIN_KEY"))
		if err != nil {
			log.Fatal(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}
