// A small workspace server with gin. People act freely, and their agents need approval.
package main

import (
	"context"
	"flag"
	"log"
	"os"

	"github.com/gin-gonic/gin"

	"example.com/approvals"
)

type server struct {
	// gate has the backend's token, which can request approvals but never decide them.
	gate  *approvals.Gate
	keys  keys
	store *store
}

func (s *server) routes() *gin.Engine {
	engine := gin.New()
	engine.Use(gin.Recovery(), authenticate)

	engine.GET("/workspaces", s.listWorkspaces)
	engine.DELETE("/workspaces/:id", s.deleteWorkspace)
	engine.POST("/workspaces/:id/deprovision", s.deprovisionWorkspace)
	engine.PUT("/workspaces/:id/secrets/:name", s.writeSecret)
	engine.POST("/tokens", s.mintToken)

	people := engine.Group("/approvals", refuseAgents)
	people.GET("", s.listPending)
	people.GET("/events", s.followEvents)
	people.POST("/:id", s.decide)
	return engine
}

func serve(address, keyDirectory string) error {
	keys, err := readKeys(keyDirectory)
	if err != nil {
		return err
	}
	gate, err := approvals.NewGate(approvals.Config{
		Endpoints: []string{os.Getenv("APPROVAL_AUTHORITY_SERVER")},
		TokenFile: os.Getenv("BACKEND_TOKEN_FILE"),
	})
	if err != nil {
		return err
	}
	defer gate.Close()
	store, err := sampleStore(context.Background(), gate)
	if err != nil {
		return err
	}
	go keepTreeUpdated(context.Background(), gate, store)
	server := &server{gate: gate, keys: keys, store: store}
	log.Printf("listening on http://%s", address)
	return server.routes().Run(address)
}

func main() {
	address := flag.String("listen", "127.0.0.1:8000", "the address to listen on")
	keyDirectory := flag.String("keys", ".", "the directory with the keys")
	newKeys := flag.Bool("new-keys", false, "create the keys, and exit")
	flag.Parse()

	var err error
	if *newKeys {
		err = createKeys(*keyDirectory)
	} else {
		err = serve(*address, *keyDirectory)
	}
	if err != nil {
		log.Fatal(err)
	}
}
