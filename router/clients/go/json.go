package wardlock

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"

	gojson "github.com/goccy/go-json"
)

// marshalOptions are those of encoding/json, which callers of [Client.Call] expect, without its escapes for HTML. Those
// make text up to six times as long.
var marshalOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))

// marshal does not use go-json, whose encoder makes each new goroutine grow its stack at a high cost.
func marshal(value any) ([]byte, error) { return jsonv2.Marshal(value, marshalOptions) }

// unmarshal decodes the client's own types. encoding/json takes three times as long, which is most of the cost of a list.
func unmarshal(text []byte, into any) error { return gojson.Unmarshal(text, into) }

// unmarshalShared is like unmarshal, but the strings are parts of text, and keep it in memory.
func unmarshalShared(text []byte, into any) error {
	return gojson.UnmarshalWithOption(text, into, gojson.DecodeNoCopyString())
}

// A callerResult is the result of [Client.Call], whose callers expect exactly the rules of encoding/json.
type callerResult struct{ into any }

func (c callerResult) decode(body []byte) error { return json.Unmarshal(body, c.into) }
