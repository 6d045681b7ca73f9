package harness

import (
	"bytes"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"rusd/e2e/step"
)

// CallHeaders gives the frames that open calls of a gRPC method on one connection, for clients that write HTTP/2 by hand.
// A frame holds until the next is asked for.
func CallHeaders(addr, method string) func(stream uint32) http2.HeadersFrameParam {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	return func(stream uint32) http2.HeadersFrameParam {
		block.Reset()
		for _, field := range [][2]string{
			{":method", "POST"}, {":scheme", "http"}, {":path", method}, {":authority", addr},
			{"content-type", "application/grpc"}, {"te", "trailers"},
		} {
			step.Must(encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]}))
		}
		return http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true}
	}
}
