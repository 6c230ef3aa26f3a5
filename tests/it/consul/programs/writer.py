"""Tries to write to all PostgreSQL servers, in rounds without end.

Usage: writer.py NAME=ADDRESS...

Each round prints a line with the names of the servers that have committed the write, or "none".
"""

import sys
import time

import psycopg

PAUSE_SECONDS = 0.05

connections = {}


def write(address):
    """Returns whether the server has committed a write."""
    try:
        if address not in connections:
            connections[address] = psycopg.connect(host=address, user="postgres", autocommit=True)
        connections[address].execute("CREATE TABLE IF NOT EXISTS writes (); INSERT INTO writes DEFAULT VALUES")
    except psycopg.errors.ReadOnlySqlTransaction:
        return False
    except psycopg.OperationalError:
        connections.pop(address, None)
        return False
    return True


def main():
    servers = dict(argument.split("=") for argument in sys.argv[1:])
    while True:
        writable = [name for name, address in servers.items() if write(address)]
        print(" ".join(writable) or "none", flush=True)
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
