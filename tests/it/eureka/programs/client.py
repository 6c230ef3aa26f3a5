"""Runs py-eureka-client until SIGTERM, and prints its cache as a line of JSON whenever it changes.

The argument is a JSON object with the options. Warnings of the client go to the standard error output.
"""

import asyncio
import json
import logging
import signal
import sys

from py_eureka_client import logger
from py_eureka_client.eureka_client import EurekaClient


def cache(client):
    instances = (instance for app in client.applications.applications for instance in app.instances)
    return [f"{it.app} {it.instanceId} {it.hostName} {it.port.port}" for it in instances if it.status == "UP"]


async def main(options):
    logger.set_custom_logger(logging.getLogger())
    # With an address and a host name, the client asks no resolver. The data center Amazon would contact its cloud.
    client = EurekaClient(
        eureka_server=",".join(options["urls"]),
        should_register=options["registers"],
        app_name="orders",
        instance_ip=options["ip"],
        instance_host=options["ip"],
        instance_port=9001,
        data_center_name="MyOwn",
        renewal_interval_in_secs=1 if options["registers"] else 0.4,
        duration_in_secs=options["durationS"],
    )
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await client.start()
    printed = None
    while not stopping.is_set():
        if (current := cache(client)) != printed:
            print(json.dumps(current), flush=True)
            printed = current
        await asyncio.sleep(0.1)
    await client.stop()


asyncio.run(main(json.loads(sys.argv[1])))
