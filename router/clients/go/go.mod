module example.invalid/wardlock/router/clients/go

go 1.27.0

require (
	github.com/coder/websocket v1.8.17
	github.com/goccy/go-json v0.12.0
)
