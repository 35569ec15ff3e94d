package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"oncue"
)

// upload stores a text as an S3 object.
func upload(message *oncue.Message) (any, error) {
	var object struct{ Key, Text string }
	if err := message.JSON(&object); err != nil {
		return nil, err
	}
	if object.Key == "" {
		return nil, oncue.Reject("an object needs a key")
	}
	// S3 signs a path in which everything but slashes and unreserved characters is escaped.
	path := strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(object.Key))
	address := setting("s3-endpoint") + "/" + setting("s3-bucket") + "/" + path
	request, err := http.NewRequest(http.MethodPut, address, strings.NewReader(object.Text))
	if err != nil {
		return nil, err
	}
	sign(request, object.Text)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("S3 responded with %s", response.Status)
	}
	return map[string]string{"key": object.Key}, nil
}

// sign adds the headers of AWS Signature Version 4 to a request that has no query.
func sign(request *http.Request, body string) {
	const algorithm, signedHeaders = "AWS4-HMAC-SHA256", "host;x-amz-content-sha256;x-amz-date"
	now := time.Now().UTC()
	stamp, bodyHash := now.Format("20060102T150405Z"), hash(body)
	canonical := strings.Join([]string{
		request.Method, request.URL.EscapedPath(), "", "host:" + request.URL.Host,
		"x-amz-content-sha256:" + bodyHash, "x-amz-date:" + stamp, "", signedHeaders, bodyHash,
	}, "\n")
	scope := now.Format("20060102") + "/" + setting("s3-region") + "/s3/aws4_request"
	key := []byte("AWS4" + setting("s3-secret-key"))
	for part := range strings.SplitSeq(scope, "/") {
		key = mac(key, part)
	}
	signature := mac(key, strings.Join([]string{algorithm, stamp, scope, hash(canonical)}, "\n"))
	request.Header.Set("X-Amz-Date", stamp)
	request.Header.Set("X-Amz-Content-Sha256", bodyHash)
	request.Header.Set("Authorization", fmt.Sprintf(
		"%s Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		algorithm, setting("s3-access-key"), scope, signedHeaders, signature))
}

func hash(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func mac(key []byte, text string) []byte {
	digest := hmac.New(sha256.New, key)
	digest.Write([]byte(text))
	return digest.Sum(nil)
}
