package wardlock

import (
	"bytes"
	"context"
	"net/url"
	"strconv"
)

const pageItems = 1000

// A listPage has one of the three lists.
type listPage[T any] struct {
	Locks     []T    `json:"locks"`
	Services  []T    `json:"services"`
	Instances []T    `json:"instances"`
	Next      string `json:"next"`
	Token     string `json:"token"`
}

func (p *listPage[T]) decode(body []byte) error {
	if bytes.Contains(body, []byte(`"instances":[`)) {
		p.Instances = roomForObjects[T](body, pageItems)
	}
	return unmarshal(body, p)
}

// list reads all pages of a list of locks, services or instances. It also returns the watch token of the first page,
// from which a watch sees every change that the pages may have missed.
func list[T any](ctx context.Context, c *Client, path string, query url.Values) ([]T, string, error) {
	var all []T
	var token string
	for query.Set("limit", strconv.Itoa(pageItems)); ; {
		var page listPage[T]
		if err := c.get(ctx, path+"?"+query.Encode(), &page); err != nil {
			return nil, "", err
		}
		if token == "" {
			token = page.Token
		}
		for _, items := range [][]T{page.Locks, page.Services, page.Instances} {
			if len(all) == 0 {
				all = items
			} else {
				all = append(all, items...)
			}
		}
		if page.Next == "" {
			return all, token, nil
		}
		query.Set("after", page.Next)
	}
}
