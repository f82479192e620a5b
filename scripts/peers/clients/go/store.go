package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	storeLatency = 30 * time.Millisecond
	// The size and the concurrency of plain GETs.
	rangeBytes   = 4 << 20
	rangesAtOnce = 8
)

// serveSlowStore stands in front of an S3 gateway that keeps its objects as files. It delays every request, and answers GETs of
// ranges from those files. The path /counts has their number and the most that were in flight, since it was last read; /requests
// has the writes and all reads of objects. The paths /near and /far turn the delay off and on.
func serveSlowStore(args []string) error {
	if len(args) != 3 {
		return errors.New("usage: bench slow-store ADDRESS GATEWAY_ADDRESS DIRECTORY")
	}
	gateway := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: args[1]})
	files := http.FileServer(http.Dir(args[2]))
	var isNear atomic.Bool
	var puts, gets atomic.Int64
	arrive := func(r *http.Request) {
		isOfObject := strings.Count(strings.Trim(r.URL.Path, "/"), "/") > 0
		switch {
		case isOfObject && (r.Method == http.MethodPut || r.Method == http.MethodPost):
			puts.Add(1)
		case isOfObject && (r.Method == http.MethodGet || r.Method == http.MethodHead):
			gets.Add(1)
		}
		if !isNear.Load() {
			time.Sleep(storeLatency)
		}
	}
	var mutex sync.Mutex
	var requests, inFlight, most int
	count := func(change int) {
		mutex.Lock()
		defer mutex.Unlock()
		inFlight += change
		requests, most = requests+max(change, 0), max(most, inFlight)
	}
	return http.ListenAndServe(args[0], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/counts":
			mutex.Lock()
			defer mutex.Unlock()
			fmt.Fprint(w, requests, most)
			requests, most = 0, 0
		case r.URL.Path == "/requests":
			fmt.Fprint(w, puts.Swap(0), gets.Swap(0))
		case r.URL.Path == "/near" || r.URL.Path == "/far":
			isNear.Store(r.URL.Path == "/near")
		case r.Method == http.MethodGet && r.Header.Get("Range") != "":
			count(1)
			defer count(-1)
			arrive(r)
			files.ServeHTTP(w, r)
		default:
			arrive(r)
			gateway.ServeHTTP(w, r)
		}
	}))
}

// getObjects reads the objects of at least 1 MiB from that store, and discards them. It reports a KiB as a message.
func getObjects(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: bench get ADDRESS DIRECTORY")
	}
	var requests []*http.Request
	var total int64
	err := fs.WalkDir(os.DirFS(args[1]), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil || info.Size() < 1<<20 {
			return err
		}
		total += info.Size()
		for at := int64(0); at < info.Size(); at += rangeBytes {
			header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", at, at+rangeBytes-1)}}
			requests = append(requests, &http.Request{URL: &url.URL{Scheme: "http", Host: args[0], Path: "/" + path}, Header: header})
		}
		return nil
	})
	if err != nil {
		return err
	}
	return measure("get", int(total>>10), func() error {
		var readers sync.WaitGroup
		failures := make([]error, rangesAtOnce)
		for reader := range rangesAtOnce {
			readers.Go(func() {
				client, buffer := &http.Client{Transport: &http.Transport{}}, make([]byte, rangeBytes)
				for n := reader; n < len(requests) && failures[reader] == nil; n += rangesAtOnce {
					failures[reader] = getRange(client, requests[n], buffer)
				}
			})
		}
		readers.Wait()
		return errors.Join(failures...)
	})
}

func getRange(client *http.Client, request *http.Request, buffer []byte) error {
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusPartialContent {
		return fmt.Errorf("GET %s: %s", request.URL, response.Status)
	}
	_, err = io.ReadFull(response.Body, buffer[:response.ContentLength])
	return err
}
