package wardlock

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"

	gojson "github.com/goccy/go-json"
)

// marshal encodes the client's own types. It leaves out the escapes for HTML, which make text up to six times as long.
func marshal(value any) ([]byte, error) {
	return gojson.MarshalWithOption(value, gojson.DisableHTMLEscape())
}

// unmarshal decodes the client's own types. encoding/json takes three times as long, which is most of the cost of a list.
func unmarshal(text []byte, into any) error { return gojson.Unmarshal(text, into) }

// unmarshalShared is like unmarshal, but the strings are parts of text, and keep it in memory.
func unmarshalShared(text []byte, into any) error {
	return gojson.UnmarshalWithOption(text, into, gojson.DecodeNoCopyString())
}

// A callerValue is a body or a result of [Client.Call], whose callers expect exactly the rules of encoding/json.
type callerValue struct{ value any }

func (c callerValue) MarshalJSON() ([]byte, error) {
	return jsonv2.Marshal(c.value, json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))
}

func (c *callerValue) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, c.value) }
