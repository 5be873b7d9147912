// Lists that span several pages.

/**
 * Iterates over all items of a list with `for await`. It fetches each page when it is needed, so
 * errors are thrown during the iteration.
 */
export class Listing<Item, Page extends { nextPageToken: string }> implements AsyncIterable<Item> {
  readonly #firstToken: string;
  readonly #fetchPage: (pageToken: string) => Promise<Page>;
  readonly #itemsOf: (page: Page) => Item[];

  /** @internal */
  constructor(firstToken: string, fetchPage: (pageToken: string) => Promise<Page>, itemsOf: (page: Page) => Item[]) {
    this.#firstToken = firstToken;
    this.#fetchPage = fetchPage;
    this.#itemsOf = itemsOf;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Item, void, void> {
    for await (const page of this.pages()) yield* this.#itemsOf(page);
  }

  /** The complete responses, each with its `nextPageToken`. There is always at least one. */
  async *pages(): AsyncGenerator<Page, void, void> {
    let token = this.#firstToken;
    do {
      const page = await this.#fetchPage(token);
      token = page.nextPageToken;
      yield page;
    } while (token !== "");
  }

  /** Fetches all pages, and returns their items. */
  async toArray(): Promise<Item[]> {
    const items = [];
    for await (const item of this) items.push(item);
    return items;
  }
}
