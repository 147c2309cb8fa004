"""The reads that the client's methods and its caches share."""

from typing import Any

from ._call import Call, query, segment
from ._errors import Error, Json
from ._link import Link
from ._types import Holder, Instance, parse_holders, parse_instance

PAGE = 1000


async def find(link: Link, path: str, absent: str, *, attaches: bool = False) -> Json | None:
    """Read a document, or return `None` if the error has the code `absent`."""
    try:
        return await link.send(Call("GET", path, attaches=attaches))
    except Error as error:
        if error.code != absent:
            raise
        return None


async def listing(link: Link, path: str, field: str, **parameters: Any) -> tuple[list[Json], str]:
    """Read all pages of a list. Return its items, and the watch token of the first page."""
    page = await link.send(Call("GET", query(path, limit=PAGE, **parameters)))
    items, token = page[field], page["token"]
    while page["next"] is not None:
        page = await link.send(Call("GET", query(path, limit=PAGE, after=page["next"], **parameters)))
        items += page[field]
    return items, token


async def lock(link: Link, name: str) -> Json | None:
    """Read a lock without the forecast of its release, which is costly."""
    return await find(link, f"/locks/{segment(name)}?forecast=false", "lock-free")


async def holders(link: Link, name: str) -> tuple[Holder, ...]:
    document = await lock(link, name)
    return parse_holders(document) if document else ()


def instance_path(service: str, id: str) -> str:
    return f"/services/{segment(service)}/instances/{segment(id)}"


async def instance_documents(link: Link, service: str, **filters: Any) -> list[Json]:
    documents, _ = await listing(link, f"/services/{segment(service)}", "instances", brief="true", **filters)
    return documents


async def instances(link: Link, service: str, **filters: Any) -> tuple[Instance, ...]:
    return tuple(map(parse_instance, await instance_documents(link, service, **filters)))
