"""How deploy/bench/run rewrites the page. `.ci/long compare` runs these tests."""

import contextlib
import dataclasses
import io
import json
import sys
import tempfile
import types
import unittest
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[3]
PAGE = (ROOT / "docs/benchmarks.md").read_text(encoding="utf-8")
SETUP = "7 CPUs"

bench = sys.modules["bench"] = types.ModuleType("bench")
bench.__file__ = str(ROOT / "deploy/bench/run")
exec(Path(bench.__file__).read_text(encoding="utf-8"), vars(bench))


def results_of(rows, version="1.2.3"):
    results = bench.Results()
    for row in rows:
        results.add(row.key, "quorate", 1234.4)
        for number, peer in enumerate(row.peers):
            results.add(row.key, peer, 2468.8 / 1000**number)
            results.versions[peer] = version
    return results


def measured(*names):
    return {name: results_of(bench.TABLES[name].rows) for name in names}


def rewritten(*names):
    page = PAGE
    for name, results in measured(*names).items():
        page = bench.replace_part(page, name, bench.render_with_setup(name, SETUP, 10, results))
    return page


class Rewrite(unittest.TestCase):
    def test_table_has_figures_units_and_the_ratio_against_the_first_peer(self):
        rows = [bench.Row("a", "first", "ms", ("zookeeper", "etcd")), bench.Row("b", "second", "", ())]
        expected = [
            "| Measurement | Quorate | etcd | ZooKeeper | Ratio |",
            "|---|---|---|---|---|",
            "| first | 1,234 ms | 2.47 ms | 2,469 ms | 0.50 of ZooKeeper (one round) |",
            "| second | 1,234 | - | - | - |",
        ]
        self.assertEqual(bench.render_table(rows, results_of(rows)).splitlines(), expected)

    def test_ratios_have_the_range_of_the_rounds_and_writes_have_longer_windows(self) -> None:
        def output(peer: str, values: list[int], cpu: float) -> dict[str, object]:
            windows = [{"value": value, "cpuSecondsPer1000": cpu, "details": {}} for value in values]
            return {"stage": "put-1", "peer": peer, "version": "1", "windows": windows}

        text = json.dumps({"rows": [output("quorate", [300, 100, 200], 0.1), output("etcd", [100, 200, 100], 0.4)]})
        rows, plan = [bench.Row("put-1", "put", "", ("etcd",))], bench.Plan(Path(), Path(), 3, 10, Path())
        with mock.patch.object(bench, "isolated_output_of", return_value=text) as compare:
            table = bench.render_table(rows, bench.measure_clusters(plan, rows))
        self.assertIn("--seconds=20", compare.call_args.args)
        cells = "200 | 100 | 2.00 of etcd (0.50 to 3.00) | 100 µs against 400 µs | 0.25 of etcd (0.25 to 0.25)"
        self.assertEqual(table.splitlines()[-1], f"| put | {cells} |")

    def test_lapse_in_a_single_round_is_reported(self) -> None:
        results = results_of(bench.FLEET)
        results.figures["fleet, start-retries"] = {"quorate": [0, 0, 0], "etcd": [0, 9, 0]}
        self.assertIn("| start: retries in all rounds | 0 | 9 | - |", bench.SEPARATE["fleet"].render(results))
        results.figures["fleet, restart-lapses"] = {"quorate": [0, 7, 0], "etcd": [1, 1, 1]}
        self.assertIn("| restart: false lapses in all rounds | 7 | 3 | - |", bench.SEPARATE["fleet"].render(results))

    def test_churn_compares_the_last_quarter_with_the_second(self) -> None:
        results = bench.Results()
        for name in ["memory", "disk", "timeline", "puts"]:
            for quarter, value in enumerate([100, 200, 300, 206], 1):
                results.add(f"churn, {name}-{quarter}", "quorate", value)
        self.assertIn("| log and snapshots, MiB | 100 | 200 | 300 | 206 | +3.0 % |", bench.render_churn(results))

    def test_readme_is_written_only_with_all_its_figures(self) -> None:
        old = (ROOT / "README.md").read_text(encoding="utf-8")
        self.assertEqual(bench.rewrite_readme(old, measured("failover")), old)
        new = bench.rewrite_readme(old, measured("failover", "writes"))
        self.assertIn("when the leader hangs | 1,234 ms | 2,469 ms | - | 0.50 of etcd (one round) |", new)
        self.assertEqual(bench.replace_part(new, "headline", ""), bench.replace_part(old, "headline", ""))

    def test_figure_of_zero_has_no_ratio(self):
        results = bench.Results({"a": {"quorate": [0], "consul": [0]}})
        table = bench.render_table([bench.Row("a", "none", "", ("consul",))], results)
        self.assertEqual(table.splitlines()[-1], "| none | 0 | 0 |")

    def test_page_has_only_known_tables_and_keeps_its_other_text(self):
        self.assertIn("\nOne run; windows of 20 and 10 s; 7 CPUs; etcd 1.2.3.\n", rewritten("key-calls"))
        known = [name for name in bench.TABLES | bench.SEPARATE if bench.has_part(PAGE, name)]
        self.assertEqual(PAGE.count("<!-- begin "), len(known))
        replaced = bench.replace_part("a <!-- begin x -->old<!-- end x --> b", "x", "new")
        self.assertEqual(replaced, "a <!-- begin x -->\n\nnew\n\n<!-- end x --> b")

    def test_puts_of_the_consul_api_have_no_longer_window(self):
        text = bench.render_with_setup("consul-keys", SETUP, 10, measured("consul-keys")["consul-keys"])
        self.assertIn("\nOne run; windows of 10 s; 7 CPUs;", text)

    def test_table_without_a_place_on_the_page_is_printed(self):
        with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()) as output:
            page = Path(directory, "page.md")
            page.write_text(PAGE, encoding="utf-8")
            bench.publish(page, "key-memory", "table")
            self.assertEqual(page.read_text(encoding="utf-8"), PAGE)
        self.assertEqual(output.getvalue(), "table\n\n")

    def test_details_come_from_one_stage_and_a_table_without_peers_has_no_ratio(self):
        rows = [bench.Row(f"overwrites, {name}", name, "MiB", ()) for name in ["a", "b"]]
        window = {"value": 9, "cpuSecondsPer1000": None, "details": {"a": 1, "b": 2}}
        row = {"stage": "overwrites", "peer": "quorate", "version": "1", "windows": [window]}
        plan = bench.Plan(Path("quorate"), Path("quorate-compare"), 5, 2, Path("data"))
        with mock.patch.object(bench, "isolated_output_of", return_value=json.dumps({"rows": [row]})) as compare:
            table = bench.render_table(rows, bench.measure_clusters(plan, rows))
        self.assertLessEqual({"--stages=overwrites", "--repeats=5"}, set(compare.call_args.args))
        self.assertEqual(table, "| Measurement | Quorate |\n|---|---|\n| a | 1.00 MiB |\n| b | 2.00 MiB |")

    def test_missing_marker_and_missing_figure_are_errors(self):
        with self.assertRaisesRegex(bench.RunError, "<!-- end dns -->"):
            bench.replace_part(PAGE.replace("<!-- end dns -->", ""), "dns", "")
        with self.assertRaisesRegex(bench.RunError, "no figure 'memory-100000' for quorate, etcd"):
            bench.render_with_setup("memory", SETUP, 10, bench.Results())

    def test_partial_failures_replace_only_their_part(self) -> None:
        results = results_of(bench.PARTIAL)
        for row in bench.PARTIAL:
            results.figures[f"{row.key}, returned"] = {"quorate": [1], "etcd": [0]}
            results.figures[f"{row.key}, acknowledged"] = {"quorate": [99.75], "etcd": [0]}
        measurements = mock.patch.multiple(bench, measure_clusters=lambda *_: results, describe_machine=lambda _: SETUP)
        with tempfile.TemporaryDirectory() as directory, measurements:
            path = Path(directory, "page.md")
            path.write_text(PAGE, encoding="utf-8")
            bench.run_separately(
                "partial", bench.Plan(Path("quorate"), Path("quorate-compare"), 1, 20, Path(directory)), path
            )
            page = path.read_text(encoding="utf-8")
        self.assertIn("| 1,234 ms | did not return | 99 % | 0 % |\n\nOne run; 20 s for each", page)
        self.assertEqual(bench.replace_part(page, "partial", ""), bench.replace_part(PAGE, "partial", ""))

    def test_interrupted_run_keeps_its_tables_and_measures_only_the_rest(self):
        names = ["memory", "dns"]
        memory, dns = measured(*names).values()
        measure = mock.Mock(side_effect=[memory, KeyboardInterrupt, dns])
        tables = {name: dataclasses.replace(bench.TABLES[name], measure=measure) for name in names}
        with tempfile.TemporaryDirectory() as directory, mock.patch.dict(bench.TABLES, tables):
            page = Path(directory, "page.md")
            page.write_text(PAGE, encoding="utf-8")
            plan = bench.Plan(Path("quorate"), Path("quorate-compare"), 5, 10, Path(directory, "data"))
            with mock.patch.object(bench, "describe_machine", side_effect=[SETUP]):
                with self.assertRaises(KeyboardInterrupt):
                    bench.run(plan, names, page)
                self.assertEqual(page.read_text(encoding="utf-8"), rewritten("memory"))
                bench.run(plan, names, page)
            self.assertEqual(page.read_text(encoding="utf-8"), rewritten(*names))


if __name__ == "__main__":
    unittest.main()
