"""A FastAPI service: ADDRESS=10.0.0.5 PORT=8000 uvicorn fastapi_app:app --host 0.0.0.0 --port 8000 --workers 4"""

import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

from quorate import AsyncQuorate

logging.basicConfig()  # Shows why a registration in the background fails.
registry = AsyncQuorate()
payments = registry.cache("payments")


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with registry.register("shop", os.environ["ADDRESS"], int(os.environ["PORT"]), background=True):
        yield
    await payments.close()


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def index() -> dict[str, object]:
    found = await payments.resolve()
    return {"payments": [instance.address for instance in found], "stale": found.stale}
