package main

import (
	"crypto/hmac"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"oncue"
)

// verify checks an HS256 token that is meant for the audience "jobs" alone.
func verify(message *oncue.Message) (any, error) {
	var body struct{ Token string }
	if err := message.JSON(&body); err != nil {
		return nil, err
	}
	parts := strings.Split(body.Token, ".")
	if len(parts) != 3 {
		return nil, oncue.Reject("the token does not have three parts")
	}
	signature := mac([]byte(setting("jwt-secret")), parts[0]+"."+parts[1])
	if !hmac.Equal([]byte(parts[2]), []byte(base64.RawURLEncoding.EncodeToString(signature))) {
		return nil, oncue.Reject("the token's signature is not valid")
	}
	var header struct{ Alg string }
	var claims struct {
		Sub, Aud string
		Exp, Nbf int64
	}
	now := time.Now().Unix()
	switch {
	case !decode(parts[0], &header) || !decode(parts[1], &claims):
		return nil, oncue.Reject("the token is malformed")
	case header.Alg != "HS256" || claims.Aud != "jobs":
		return nil, oncue.Reject("the token has another algorithm or audience")
	case now >= claims.Exp || now < claims.Nbf:
		return nil, oncue.Reject("the token has expired, or is not valid yet")
	}
	return map[string]string{"subject": claims.Sub}, nil
}

func decode(part string, into any) bool {
	text, err := base64.RawURLEncoding.DecodeString(part)
	return err == nil && json.Unmarshal(text, into) == nil
}
