//! Tells apart the requests of a list that have the same title.

use approval_display::difference::differences;

use super::{
    card::Card,
    text::{isolated, sentence},
};

/// Sets the `difference` of the cards that share their title with another.
pub(crate) fn distinguish(cards: &mut [Card]) {
    let requests: Vec<_> = cards.iter().map(|card| (&card.summary, &card.parameters)).collect();
    let texts = differences(&requests, isolated);
    for (card, text) in cards.iter_mut().zip(texts) {
        card.difference = sentence(&text);
    }
}
