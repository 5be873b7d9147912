// Tests the client with shopspring's decimal, on which the client's own module must not depend.

package main

import (
	"testing"

	"github.com/shopspring/decimal"

	"example.com/approvals"
)

func TestDecimalBecomesItsExactString(t *testing.T) {
	for text, expected := range map[string]string{
		"19.99": "19.99", "19.90": "19.9", "0.00": "0", "1e3": "1000", "-0.12345678901234567890123": "-0.12345678901234567890123",
	} {
		amount := decimal.RequireFromString(text)
		for _, value := range []any{amount, &amount, decimal.NewNullDecimal(amount)} {
			canonical, err := approvals.Canonical(approvals.Context{"amount": value})
			if canonical != `{"amount":"`+expected+`"}` {
				t.Errorf("%s: %s, %v", text, canonical, err)
			}
		}
	}
}

func TestMissingDecimalIsNull(t *testing.T) {
	if canonical, err := approvals.Canonical(approvals.Context{"amount": decimal.NullDecimal{}}); canonical != `{"amount":null}` {
		t.Error(canonical, err)
	}
}

func TestEmbeddedDecimalCannotHideACurrency(t *testing.T) {
	// It has the decimal's name and all its methods, including Equal.
	type Decimal struct {
		decimal.Decimal
		Currency string
	}
	price := Decimal{decimal.RequireFromString("19.99"), "EUR"}
	if canonical, err := approvals.Canonical(approvals.Context{"price": price}); err == nil {
		t.Error(canonical)
	}
}
