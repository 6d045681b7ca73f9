package clients

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	"github.com/golang/protobuf/jsonpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// jsonClient uses the JSON gateway over HTTP/1.1. Like Patroni up to 4.0.5, it moves on to the next member only when a
// connection fails or times out, and never after an error response.
type jsonClient struct {
	http *http.Client
	// watches waits only so long for the head of a response. A watch has no deadline, and a member that starts without a
	// quorum takes connections but answers none.
	watches *http.Client
	urls    []string
	current atomic.Int64
}

var gatewayPaths = map[string]string{
	"Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn", "Watch": "watch",
	"LeaseGrant": "lease/grant", "LeaseKeepAlive": "lease/keepalive", "Lock": "lock/lock", "Unlock": "lock/unlock",
	"Authenticate": "auth/authenticate",
}

func newJSONClient(urls []string, config *tls.Config, timeout time.Duration) *jsonClient {
	return &jsonClient{
		http:    &http.Client{Transport: &http.Transport{TLSClientConfig: config}},
		watches: &http.Client{Transport: &http.Transport{TLSClientConfig: config, TLSHandshakeTimeout: timeout, ResponseHeaderTimeout: timeout}},
		urls:    urls,
	}
}

func connectJSON(l *Load, members []*cluster.Member) client {
	c := newJSONClient(endpoints(members), members[0].TLS, l.CallTimeout())
	l.afterClose = append(l.afterClose, c.http.CloseIdleConnections, c.watches.CloseIdleConnections)
	return streamer(c.post)
}

func (c *jsonClient) post(ctx context.Context, request proto.Message, receive func(proto.Message) (more bool)) error {
	method, _, streaming := harness.Method(request)
	current := c.current.Load()
	url := c.urls[int(current)%len(c.urls)] + "/v3/" + gatewayPaths[path.Base(method)]
	body := step.Get((&jsonpb.Marshaler{OrigName: true}).MarshalToString(request))
	post := step.Get(http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body)))
	headers, _ := metadata.FromOutgoingContext(ctx)
	post.Header["Authorization"] = headers[rpctypes.TokenFieldNameGRPC]
	post.Header["Grpc-Metadata-Hasleader"] = headers[rpctypes.MetadataRequireLeaderKey]
	connectionFailed := func(err error) error {
		if !errors.Is(err, context.Canceled) {
			c.current.CompareAndSwap(current, current+1)
		}
		return err
	}
	sender := c.http
	if path.Base(method) == "Watch" {
		sender = c.watches
	}
	reply, err := sender.Do(post)
	if err != nil {
		return connectionFailed(errors.Unwrap(err))
	}
	defer reply.Body.Close()
	for decoder := json.NewDecoder(reply.Body); ; {
		var content json.RawMessage
		if err := decoder.Decode(&content); err != nil {
			return connectionFailed(err)
		}
		var envelope struct {
			Result  json.RawMessage
			Message string
			Error   struct{ Message string }
		}
		json.Unmarshal(content, &envelope) // It skips the Error of a unary call, which is a string.
		if message := cmp.Or(envelope.Message, envelope.Error.Message); message != "" || reply.StatusCode != http.StatusOK {
			return errors.New(cmp.Or(message, reply.Status))
		} else if streaming {
			content = envelope.Result
		}
		_, response, _ := harness.Method(request)
		if err := (&jsonpb.Unmarshaler{AllowUnknownFields: true}).Unmarshal(bytes.NewReader(content), response); err != nil || !receive(response) {
			return err
		}
	}
}
