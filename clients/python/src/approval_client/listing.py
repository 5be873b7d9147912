"""Lists that span several pages."""

import copy
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import Any

from google.protobuf.message import Message

from . import proto


class _Listing[Item, Page]:
    def __init__(
        self,
        call: Callable[[Message], Any],
        request: proto.ListApprovalsRequest | proto.ListStopsRequest | proto.ListWorkspacesRequest,
        items_of: Callable[[Page], Iterable[Item]],
    ) -> None:
        self._call, self._request, self._items_of = call, request, items_of


class Listing[Item, Page](_Listing[Item, Page]):
    """Iterates over all items of a list. It fetches each page when it is needed, so errors are
    raised during the iteration.
    """

    def __iter__(self) -> Iterator[Item]:
        for page in self.pages():
            yield from self._items_of(page)

    def pages(self) -> Iterator[Page]:
        """The complete responses, each with its `next_page_token`. There is always at least one."""
        request = copy.deepcopy(self._request)
        while True:
            page = self._call(request)
            request.page_token = page.next_page_token
            yield page
            if not request.page_token:
                return


class AsyncListing[Item, Page](_Listing[Item, Page]):
    """Like `Listing`, for `async for`."""

    async def __aiter__(self) -> AsyncIterator[Item]:
        async for page in self.pages():
            for item in self._items_of(page):
                yield item

    async def pages(self) -> AsyncIterator[Page]:
        """Like `Listing.pages`."""
        request = copy.deepcopy(self._request)
        while True:
            page = await self._call(request)
            request.page_token = page.next_page_token
            yield page
            if not request.page_token:
                return
