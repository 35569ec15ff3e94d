package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"oncue"
	"oncue/postgres"
)

const uniqueViolation = "23505"

var db = postgres.Open("")

type order struct {
	ID       string `json:"order"`
	Customer string `json:"customer"`
	Amount   int64  `json:"amount"`
}

type customer struct {
	Name string `json:"name"`
	Tier string `json:"tier"`
}

func readOrder(message *oncue.Message) (read order, err error) {
	if err := message.JSON(&read); err != nil {
		return read, err
	}
	if read.ID == "" || read.Customer == "" || read.Amount <= 0 {
		return read, oncue.Reject("an order needs an id, a customer and a positive amount")
	}
	return read, nil
}

// enrich adds the customer's details to an order.
func enrich(message *oncue.Message) (any, error) {
	read, err := readOrder(message)
	if err != nil {
		return nil, err
	}
	response, err := http.Get(setting("customers-url") + "/" + url.PathEscape(read.Customer) + ".json")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, oncue.Reject("there is no customer %q", read.Customer)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the customer service responded with %s", response.Status)
	}
	enriched := struct {
		order
		customer
	}{order: read}
	err = json.NewDecoder(response.Body).Decode(&enriched.customer)
	return enriched, err
}

// book inserts an order. The row, the result and the removal of the message commit together.
func book(message *oncue.Message) (any, error) {
	read, err := readOrder(message)
	if err != nil {
		return nil, err
	}
	_, err = db.Exec("INSERT INTO orders (id, customer, amount) VALUES ($1, $2, $3)",
		read.ID, read.Customer, read.Amount)
	var failure *postgres.Error
	if errors.As(err, &failure) && failure.Code == uniqueViolation {
		return nil, oncue.Reject("order %q is already booked", read.ID)
	}
	if err != nil {
		return nil, err
	}
	var total int64
	err = db.QueryRow("SELECT sum(amount) FROM orders WHERE customer = $1", read.Customer).Scan(&total)
	return map[string]any{"order": read.ID, "total": total}, err
}
