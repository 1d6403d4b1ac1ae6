// Usage: main pq|pgx|pgxpool. See workload.py for the operations and the output.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
)

var background = context.Background()

// A query returns the first column of its row.
type query func(text, key string) (string, error)

func firstOfStandard(rows *sql.Rows, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer rows.Close()
	var answer string
	for rows.Next() {
		names, _ := rows.Columns()
		columns := []any{&answer}
		for range names[1:] {
			columns = append(columns, new(any))
		}
		if err := rows.Scan(columns...); err != nil {
			return "", err
		}
	}
	return answer, rows.Err()
}

func firstOfPgx(rows pgx.Rows, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer rows.Close()
	var answer string
	for rows.Next() {
		answer = string(rows.RawValues()[0])
	}
	return answer, rows.Err()
}

type pool struct {
	query       query
	transaction func(work func(query) error) error
}

func openStandard(driver, url string) pool {
	db, err := sql.Open(driver, url)
	if err != nil {
		log.Fatal(err)
	}
	return pool{
		func(text, key string) (string, error) { return firstOfStandard(db.Query(text, key)) },
		func(work func(query) error) error {
			tx, err := db.Begin()
			if err != nil {
				return err
			}
			defer tx.Rollback()
			if err := work(func(text, key string) (string, error) { return firstOfStandard(tx.Query(text, key)) }); err != nil {
				return err
			}
			return tx.Commit()
		},
	}
}

func openPgx(url string) pool {
	db, err := pgxpool.Connect(background, url)
	if err != nil {
		log.Fatal(err)
	}
	return pool{
		func(text, key string) (string, error) { return firstOfPgx(db.Query(background, text, key)) },
		func(work func(query) error) error {
			return db.BeginFunc(background, func(tx pgx.Tx) error {
				return work(func(text, key string) (string, error) { return firstOfPgx(tx.Query(background, text, key)) })
			})
		},
	}
}

func operate(db pool, client, number int) {
	var answers []string
	run := func(ask query, statement string) error {
		text := strings.ReplaceAll(os.Getenv(statement), "{client}", strconv.Itoa(client))
		answer, err := ask(text, strconv.Itoa(number))
		if err == nil {
			answers = append(answers, answer)
		}
		return err
	}
	var err error
	switch number % 3 {
	case 0:
		err = run(db.query, "READ")
	case 1:
		err = run(db.query, "WRITE")
	default:
		err = db.transaction(func(ask query) error {
			if err := run(ask, "WRITE"); err != nil {
				return err
			}
			return run(ask, "READ")
		})
	}
	problem := ""
	if err != nil {
		problem = strings.ReplaceAll(err.Error(), "\n", " ")
	}
	fmt.Printf("%d\t%d\t%s\t%s\n", client, number, strings.Join(answers, " "), problem)
}

func main() {
	var db pool
	switch url := os.Getenv("DATABASE_URL"); os.Args[1] {
	case "pq":
		db = openStandard("postgres", url)
	case "pgx":
		db = openStandard("pgx", url)
	default:
		db = openPgx(url)
	}
	var over atomic.Bool
	var clients sync.WaitGroup
	for client, pause := range strings.Fields(os.Getenv("PAUSES_MS")) {
		clients.Add(1)
		go func(client int, pause string) {
			defer clients.Done()
			duration, _ := time.ParseDuration(pause + "ms")
			for number := 0; !over.Load(); number++ {
				operate(db, client, number)
				time.Sleep(duration)
			}
		}(client, pause)
	}
	io.Copy(io.Discard, os.Stdin)
	over.Store(true)
	clients.Wait()
}
