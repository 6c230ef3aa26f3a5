"""The scenarios, which add themselves to `world.SCENARIOS`."""

from . import calls, daily, faults, logins, programs, settings, sizes

__all__ = ["calls", "daily", "faults", "logins", "programs", "settings", "sizes"]
