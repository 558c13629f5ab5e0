"""Migrates a mongod under writes, transactions and catalog changes, and kills each of the three processes on the way."""

import argparse
import itertools
import signal
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import bson
from bson.raw_bson import RawBSONDocument

import comparison
import harness
import processes
import workload
from processes import PASSWORD, Migrate, wait_for

_SELECTION = ("--ns-exclude", "legacy.*", "--skip-unsupported")


class Scenario:
    def __init__(self, options: argparse.Namespace, directory: Path, cleanup: ExitStack) -> None:
        self.options, self.directory, self.cleanup = options, directory, cleanup
        self.started, self.runs = time.monotonic(), itertools.count()
        source_port, target_port, self.second_port = (options.port + n if options.port else 0 for n in (0, 1, 4))
        self.source = cleanup.enter_context(processes.mongod(options.mongod, directory, source_port))
        self.target = cleanup.enter_context(harness.cstore(options.server or options.cstore, directory / "target", port=target_port))
        self.old = cleanup.enter_context(processes.initiate(self.source))
        self.target.wait_until()
        self.new = cleanup.enter_context(self.target.client())

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.started:6.1f} s  {text}", flush=True)

    def migrate(self, *flags: str, user: str = "reader") -> Migrate:
        source = f"mongodb://{user}@127.0.0.1:{self.source.port}/?replicaSet=rs"
        arguments = [self.options.cstore, "migrate", "--from", source, "--uri", self.target.uri, *flags]
        run = Migrate(arguments, self.directory / f"migrate-{next(self.runs)}.log")
        self.cleanup.callback(run.kill)
        return run

    def run(self) -> None:
        self.refuse_an_isolated_primary()
        workload.fill(self.old, self.options.documents)
        self.say(f"the source has {self.options.documents} orders")
        self.report_unsupported_features()
        self.leave_the_oplog_untouched()
        self.override_the_default_time_limit()
        self.name_a_malformed_document()
        self.refuse_unsafe_cut_overs()
        load = workload.Load(self.old, self.options.documents, self.options.seed, self.options.pause)
        self.cleanup.callback(load.stop)
        running = self.follow_through_crashes(self.copy_through_crashes())
        self.migrate(*_SELECTION).expect_exit(1, "another cstore migrate process")
        self.migrate("--cut-over").expect_exit(4, "shop.orders")
        self.say("a second run and a cut-over under writes were refused")
        load.stop()
        self.say(f"the load has stopped: {dict(load.done)}")
        assert len(load.done.keys() - {"failed"}) == 4
        self.cut_over(running)

    def report_unsupported_features(self) -> None:
        for flags in (["--dry-run", "--catalog-only"], []):
            run = self.migrate(*flags)
            run.expect_exit(1, *workload.UNSUPPORTED)
            assert len(run.lines("report")[0]["unsupported"]) == len(workload.UNSUPPORTED), run.text()
        assert not set(self.new.list_database_names()) - {"admin", "config", "local"}
        self.migrate("--ns-include", "legacy.nested*", "--dry-run", "--catalog-only").expect_exit(0)
        # The first dry run also has unsupported features to report.
        for flags in (["--dry-run"], ["--ns-include", "legacy.nested*", "--dry-run"], ["--ns-include", "legacy.nested*"]):
            run = self.migrate(*flags)
            run.expect_exit(1, f"cannot accept {len(workload.REJECTED)} of the source's documents")
            assert sorted((it["namespace"], it["id"]) for it in run.lines("rejected")) == workload.REJECTED, run.text()
        for namespace, key in workload.REJECTED:
            self.old.legacy[namespace.removeprefix("legacy.")].replace_one({"_id": int(key)}, {})
        self.migrate("--cut-over", "--quiet-period", "0").expect_exit(0)
        assert [it["_id"] for it in self.new.legacy.nested.find()] == [1, 2, 3]
        self.new.drop_database("legacy")
        self.new.admin.cstore_migration.drop()
        self.say("unsupported features and rejected documents were reported; the fixed documents kept their order")

    def leave_the_oplog_untouched(self) -> None:
        """Even with a login that could write. The server itself adds no-ops and the records of sessions."""
        oplog = self.old.local["oplog.rs"]
        last = next(oplog.find().sort("$natural", -1).limit(1))["ts"]
        self.migrate("--ns-include", "kinds.*", "--cut-over", "--quiet-period", "0", user="root").expect_exit(0)
        assert not list(oplog.find({"ts": {"$gt": last}, "op": {"$ne": "n"}, "ns": {"$not": {"$regex": r"^config\."}}}))
        comparison.assert_equal(self.old, self.new, ["kinds"], natural_order=True)
        self.migrate(*_SELECTION).expect_exit(1, "already has data in kinds.")
        self.new.drop_database("kinds")
        self.say("a migration of one database left the source's oplog untouched")

    def override_the_default_time_limit(self) -> None:
        if self.old.server_info()["versionArray"] < [8]:
            return
        # The role `root` bypasses the limit.
        self.old.admin.command("setClusterParameter", {"defaultMaxTimeMS": {"readOperations": 1}})
        self.migrate("--ns-include", "shop.orders", "--cut-over", "--quiet-period", "0").expect_exit(0)
        self.old.admin.command("setClusterParameter", {"defaultMaxTimeMS": {"readOperations": 0}})
        self.new.drop_database("shop")
        self.say("a migration overrode the source's defaultMaxTimeMS")

    def refuse_an_isolated_primary(self) -> None:
        """While the only other voter is frozen, the source remains the primary until its election timeout."""
        (self.directory / "second").mkdir()
        second = processes.mongod(self.options.mongod, self.directory / "second", self.second_port)
        self.cleanup.callback(second.kill)
        second.wait_until("ok")
        config = self.old.admin.command("replSetGetConfig")["config"]
        config["settings"]["electionTimeoutMillis"] = 3_600_000
        [first] = config["members"]

        def reconfigure(*members: harness.Document) -> None:
            def is_accepted() -> object:
                version = self.old.admin.command("hello")["setVersion"] + 1
                return self.old.admin.command("replSetReconfig", {**config, "version": version, "members": members})

            wait_for("the reconfiguration", is_accepted, seconds=120)

        reconfigure(first, {"_id": 1, "host": f"127.0.0.1:{second.port}", "priority": 0})
        self.old.isolated.command("insert", "items", documents=[{}], writeConcern={"w": 2})
        voters = "votingMembersCount"
        wait_for("the second vote", lambda: self.old.admin.command("replSetGetStatus")[voters] == 2, seconds=120)
        # An uncommitted no-op would make majority reads wait.
        self.old.admin.command("setParameter", 1, writePeriodicNoops=False)
        running = self.migrate("--ns-include", "isolated.*", "--quiet-period", "0", "--retry-for", "0")
        running.wait_until_caught_up()
        second.send(signal.SIGSTOP)
        request = self.migrate("--cut-over", "--quiet-period", "0")
        running.expect_exit(1, "the primary cannot reach a majority")
        second.send(signal.SIGCONT)
        request.expect_exit(0)
        self.old.admin.command("setParameter", 1, writePeriodicNoops=True)
        self.new.drop_database("isolated")
        self.wait_for_a_majority(second)
        reconfigure(first)
        second.kill()
        for client in (self.old, self.new):
            client.drop_database("isolated")
        self.say("a primary without a majority was awaited until --retry-for")

    def wait_for_a_majority(self, second: harness.Server) -> None:
        """The stream stays empty and scans block, and the source reports no error for either."""
        flags = ("--ns-include", "isolated.*", "--quiet-period", "0")
        running = self.migrate(*flags, "--retry-for", "0")
        running.wait_until_caught_up()
        second.send(signal.SIGSTOP)
        self.old.isolated.command("insert", "items", documents=[{}], writeConcern={"w": 1})
        impatient, patient = (self.migrate(*flags, "--dry-run", "--retry-for", seconds) for seconds in ("0", "600"))
        for run in (running, impatient):
            run.expect_exit(1, "have not reached a majority")
        wait_for("the warning", lambda: "have not reached a majority" in patient.text(), seconds=120)
        second.send(signal.SIGCONT)
        patient.expect_exit(0)
        self.migrate("--cut-over", *flags).expect_exit(0)
        comparison.assert_equal(self.old, self.new, ["isolated"], natural_order=True)

    def name_a_malformed_document(self) -> None:
        def insert_malformed(document: harness.Document) -> None:
            self.old.bytes.text.insert_one(RawBSONDocument(bson.encode(document).replace(b"???", b"\xff\xfe\xfd")))

        rejected = "rejected the document with _id 1 in bytes.text"
        insert_malformed({"_id": 1, "s": "???"})
        self.migrate("--ns-include", "bytes.*", "--ns-include", "typo.*").expect_exit(1, "matches --ns-include 'typo.*'")
        self.migrate("--ns-include", "bytes.*").expect_exit(1, rejected, "cannot accept 1 of")
        self.old.bytes.text.replace_one({"_id": 1}, {})
        running = self.migrate()
        running.wait_until_caught_up()
        self.old.bytes.text.delete_one({"_id": 1})
        insert_malformed({"_id": 1, "s": "???"})
        running.expect_exit(1, rejected)
        self.old.bytes.text.replace_one({"_id": 1}, {})
        self.old.bytes.command("insert", "text", documents=[RawBSONDocument(b"\x10\0\0\0\x02_id\0\x02\0\0\0\xff\0\0")])
        self.old.bytes.text.delete_many({"_id": {"$ne": 1}})
        self.migrate("--cut-over").expect_exit(0)
        comparison.assert_equal(self.old, self.new, ["bytes"], natural_order=True)
        for client in (self.old, self.new):
            client.drop_database("bytes")
        self.say("invalid UTF-8 was named, and the migration resumed after its repair")

    def refuse_unsafe_cut_overs(self) -> None:
        running = self.migrate("--ns-include", "admin.s*ings*", "--quiet-period", "10")
        running.wait_until_caught_up()
        request = self.migrate("--cut-over")
        wait_for("the cut-over", lambda: running.status()["phase"] == "verifying")
        request.kill()
        wait_for("the request to lapse", lambda: running.status() and "its process was interrupted" in running.text())
        running.wait_until_caught_up()
        request = self.migrate("--cut-over")
        wait_for("the cut-over", lambda: running.status()["phase"] == "verifying")
        self.old.admin.settings_late.insert_one({})
        request.expect_exit(4, "admin.settings_late: created")
        running.kill()
        self.old.admin.settings_late.drop()
        for name in ("settings", "settings_late", "cstore_migration"):
            self.new.admin[name].drop()
        self.say("an interrupted cut-over and one that missed a collection without events did not complete")

    def copy_through_crashes(self) -> Migrate:
        def wait_for_orders(count: int) -> None:
            wait_for("the copy", lambda: running.status() and self.new.shop.orders.estimated_document_count() > count)

        running = self.migrate(*_SELECTION)
        wait_for_orders(self.options.documents // 10)
        running.kill()
        record = self.new.admin.cstore_migration.find_one({"_id": "shop.orders"}) or {}
        self.say(
            f"killed the tool with {self.new.shop.orders.estimated_document_count()} orders on the target ({record['state']})"
        )
        running = self.migrate(*_SELECTION)
        wait_for("the resumed run", lambda: running.status()["phase"] != "starting")
        for server, name, share in ((self.target, "target", 0.4), (self.source, "source", 0.7)):
            wait_for_orders(int(self.options.documents * share))
            if running.status()["phase"] == "copying":
                server.crash_and_restart()
                self.say(f"killed the {name} during the copy")
        running.wait_until_caught_up()
        assert record["state"] == "copied" or running.status()["documentsSkipped"] > 0
        self.say("caught up")
        return running

    def follow_through_crashes(self, running: Migrate) -> Migrate:
        self.check_atomicity(running)
        workload.rewrite_largest(self.old)
        self.target.crash_and_restart()
        self.check_atomicity(running)
        self.source.crash_and_restart()
        self.check_atomicity(running)
        running.kill()
        running = self.migrate(*_SELECTION)
        self.check_atomicity(running)
        self.say("killed the target, the source and the tool while following; transactions stayed atomic")
        return running

    def check_atomicity(self, running: Migrate) -> None:
        """Every state of the target must have the same total, until it has shown five of them."""
        running.wait_until_caught_up()
        states = set()

        def has_seen_enough() -> bool:
            running.status()
            accounts = list(self.new.shop.accounts.find(batch_size=1000))
            assert sum(it["balance"] for it in accounts) == workload.ACCOUNTS * workload.BALANCE
            assert sorted(it["seat"] for it in accounts) == list(range(workload.ACCOUNTS))
            states.add(tuple(it["balance"] for it in accounts))
            return len(states) >= 5

        wait_for("transfers on the target", has_seen_enough)

    def cut_over(self, running: Migrate) -> None:
        self.new.kinds.clustered.update_one({"_id": 2}, {"$set": {"tampered": True}})
        self.migrate("--cut-over").expect_exit(3, "kinds.clustered: _id 2 differs")
        self.new.kinds.clustered.update_one({"_id": 2}, {"$unset": {"tampered": True}})
        self.say("a changed document was named")
        request = self.migrate("--cut-over")
        request.expect_exit(0)
        running.expect_exit(0)
        [result] = request.lines("result")
        assert all(it["sourceHash"] == it["targetHash"] for it in result["collections"])
        self.say(f"cut over: {sum(it['sourceDocuments'] for it in result['collections'])} documents have equal hashes")
        # The target's TTL monitor starts with the cut-over, and runs once a minute.
        self.new.admin.command("setParameter", 1, ttlMonitorSleepSecs=1)
        wait_for("expiry", lambda: not any(it.shop.sessions.find_one() for it in (self.old, self.new)), seconds=120)
        # After a crash, mongod replays its inserts in parallel, which changes its own natural order.
        count = comparison.assert_equal(
            self.old, self.new, ["admin", "audit", "ddl", "kinds", "other", "shop"], natural_order=False
        )
        with self.target.client(username="reader", password=PASSWORD) as reader:
            roles = reader.admin.command("connectionStatus")["authInfo"]["authenticatedUserRoles"]
        assert {it["role"] for it in roles} == {"readAnyDatabase", "readAccounts"}
        pinned = self.new.admin.command("usersInfo", "pinned", showAuthenticationRestrictions=True)["users"]
        assert [it["authenticationRestrictions"] for it in pinned] == [workload.RESTRICTIONS]
        assert "legacy" not in self.new.list_database_names()
        self.say(f"independent check: {count} documents, options, indexes and logins are equal")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", required=True, help="MongoDB 6.0 or later")
    parser.add_argument("--cstore", required=True)
    parser.add_argument("--server", help="another cstore program for the target")
    parser.add_argument("--documents", type=int, default=20_000)
    parser.add_argument("--pause", type=float, default=0.02, help="seconds between a load thread's operations")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--port", type=int, help="the first of five ports (default: any free ones)")
    parser.add_argument("--keep", type=Path, help="a new directory in which data and logs stay")
    options = parser.parse_args()
    with ExitStack() as cleanup:
        directory = options.keep or Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        directory.mkdir(exist_ok=True)
        Scenario(options, directory, cleanup).run()


if __name__ == "__main__":
    main()
