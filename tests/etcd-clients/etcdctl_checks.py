"""Checks etcdctl against the URL in the first argument. Compacts that store."""

import base64
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid

CTL = ["etcdctl", "--endpoints", sys.argv[1], "--command-timeout", "20s"]
ENV = {k: v for k, v in os.environ.items() if not k.startswith("ETCDCTL_") or k in ("ETCDCTL_CACERT", "ETCDCTL_USER")}
P = f"/case-{uuid.uuid4().hex[:8]}/"
passed, failed, children = 0, 0, []
work = tempfile.TemporaryDirectory()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def line(args):
    return CTL + [a if isinstance(a, bytes) else str(a) for a in args]


def run(*args, text=b""):
    return subprocess.run(line(args), input=text, capture_output=True, env=ENV, timeout=40)


def out(*args, **more):
    done = run(*args, **more)
    if done.returncode:
        raise RuntimeError(f"{args}: {done.stderr.decode()[-300:]}")
    return done.stdout.decode()


def ctl(*args, **more):
    return json.loads(out("-w", "json", *args, **more))


def check(name, got, want=True):
    global passed, failed
    passed, failed = passed + (got == want), failed + (got != want)
    print(f"ok    {name}" if got == want else f"FAIL  {name}: {got!r:.300}, expected {want!r:.300}")


def refused(name, words, *args, **more):
    done = run(*args, **more)
    said = done.stderr.decode()
    check(name, (done.returncode != 0 and "etcdserver: " + words in said) or said[-200:])


def raw(kv, field):
    return base64.b64decode(kv.get(field, ""))


def pair(kv):
    return raw(kv, "key").decode()[len(P) :] + "=" + raw(kv, "value").decode()


def put(key, *args, **more):
    return ctl("put", P + key, *args, **more)["header"]["revision"]


def get(key, *args):
    return [pair(kv) for kv in ctl("get", P + key, *args).get("kvs", [])]


def one(key):
    return ctl("get", P + key)["kvs"][0]


def script(*parts):
    return "".join("".join(it + "\n" for it in part) + "\n" for part in parts).replace("@", P).encode()


def txn(tests, then=(), otherwise=()):
    return ctl("txn", text=script(tests, then, otherwise))


def grant(seconds):
    return format(ctl("lease", "grant", seconds)["ID"], "x")


def soon(test, seconds=20):
    end = time.monotonic() + seconds
    while not test():
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


class Child(subprocess.Popen):
    def __init__(self, *args):
        self.path = f"{work.name}/{len(children)}"
        with open(self.path, "w") as file:
            super().__init__(line(args), stdin=subprocess.PIPE, stdout=file, stderr=subprocess.DEVNULL, env=ENV, bufsize=0)
        children.append(self)

    def lines(self):
        with open(self.path) as file:
            return file.read().split("\n")[:-1]

    def messages(self):
        return [json.loads(it) for it in self.lines() if it.startswith("{")]

    def events(self, count):
        def every():
            return [event for it in self.messages() for event in it["Events"] or []]

        soon(lambda: len(every()) >= count)
        return every()


def cluster():
    status = ctl("endpoint", "status")[0]["Status"]
    members = ctl("member", "list")["members"]
    check("health", run("endpoint", "health").returncode, 0)
    check("version", [int(it) for it in status["version"].split(".")] >= [3, 4, 0])
    check("revision above 0", status["header"].get("revision", 0) > 0)
    check("the leader is a member", status["leader"] in [it["ID"] for it in members])
    check("members have URLs", all(it["clientURLs"][0].startswith("http") for it in members))
    check("no alarms", out("alarm", "list"), "")


def keys():
    first, _, _, last = put("k/a", 1), put("k/c", 2), put("k/b", 3), put("k/a", 4)
    check("revisions and version", [one("k/a")[it] for it in ("create_revision", "mod_revision", "version")], [first, last, 2])
    check("prefix", get("k/", "--prefix"), ["k/a=4", "k/b=3", "k/c=2"])
    check("range without its end", get("k/a", P + "k/c"), ["k/a=4", "k/b=3"])
    check("reversed range", get("k/c", P + "k/a"), [])
    check("from a key", get("k/b", "--from-key", "--limit=2"), ["k/b=3", "k/c=2"])
    check("keys only", get("k/a", "--keys-only"), ["k/a="])
    check("serializable", get("k/a", "--consistency=s"), ["k/a=4"])
    for by, order, want in [
        ("KEY", "DESCEND", "k/c=2"),
        ("CREATE", "DESCEND", "k/b=3"),
        ("MODIFY", "ASCEND", "k/c=2"),
        ("VALUE", "ASCEND", "k/c=2"),
    ]:
        check(f"sort by {by}, then limit", get("k/", "--prefix", "--limit=1", "--sort-by", by, "--order", order), [want])
    check("previous of a put", pair(ctl("put", P + "k/a", 5, "--prev-kv")["prev_kv"]), "k/a=4")
    gone = ctl("del", P + "k/b", P + "k/z", "--prev-kv")
    check("delete", (gone["deleted"], [pair(it) for it in gone["prev_kvs"]]), (2, ["k/b=3", "k/c=2"]))
    now = put("k/b", 6)
    check("a key begins anew", (one("k/b")["version"], one("k/b")["create_revision"]), (1, now))
    check("old revision", get("k/", "--prefix", "--rev", last), ["k/a=4", "k/b=3", "k/c=2"])
    check("before others existed", get("k/", "--prefix", "--rev", first), ["k/a=1"])
    page = ctl("get", P + "k/", "--prefix", "--rev", last, "--limit=1")
    check("count of an old page", (len(page["kvs"]), page["count"], page["more"]), (1, 3, True))
    check("its header is of the present", page["header"]["revision"] >= now)
    refused("future revision", "mvcc: required revision is a future revision", "get", P, "--rev", now + 10**9)
    refused("empty key", "key is not provided", "put", "", "x")


def sizes():
    key, value = P.encode() + b"\xff\x01\xfe", bytes(range(256))
    ctl("put", key, text=value)
    kv = ctl("get", P.encode() + b"\xff", "--prefix")["kvs"][0]
    check("binary key and value", (raw(kv, "key"), raw(kv, "value")), (key, value))
    for n in range(4):
        put(f"large/{n}", text=b"x" * 1_400_000)
    check("5.6 MB in one answer", [len(it) for it in get("large/", "--prefix")], [1_400_008] * 4)
    refused("too large", "request is too large", "put", P + "large", text=b"x" * 1_800_000)
    for n in range(80):
        txn([], [f"put @many/{n}-{m} x" for m in range(128)])
    check("no limit means all", len(get("many/", "--prefix")), 10_240)


def transactions():
    created, changed = put("t", "l"), put("t", "m")
    for test, want in [
        (f'mod("@t") = "{changed}"', True),
        (f'mod("@t") < "{changed}"', False),
        (f'create("@t") = "{created}"', True),
        ('version("@t") > "1"', True),
        ('version("@t") != "2"', False),
        ('value("@t") > "l"', True),
        ('mod("@none") = "0"', True),
        ('value("@none") = ""', False),
        ('value("@none") != "x"', False),
    ]:
        check(test, txn([test]).get("succeeded", False), want)
    done = txn(['mod("@t") = "0"'], ["put @t wrong"], ["put @t1 a", "put @t2 b", "get @t1"])
    check("the other branch", get("t", "--prefix"), ["t=m", "t1=a", "t2=b"])
    check("one revision", {one(it)["mod_revision"] for it in ("t1", "t2")}, {done["header"]["revision"]})
    check("reads its own write", [pair(it["kvs"][0]) for it in done["responses"][2]["Response"].values()], ["t1=a"])
    refused("a key twice", "duplicate key given in txn request", "txn", text=script([], ["put @t a", "put @t b"], []))


def watches():
    start = put("w/a", 1)
    watch = Child("-w", "json", "watch", "--prefix", "--prev-kv", "--rev", start, P + "w/")
    watch.events(1)
    put("w0", "outside")
    txn([], ["put @w/a 2", "put @w/b 3"])
    gone = ctl("del", P + "w/a")["header"]["revision"]
    events = watch.events(4)
    check(
        "events",
        [(it.get("type", 0), pair(it["kv"])) for it in events],
        [(0, "w/a=1"), (0, "w/a=2"), (0, "w/b=3"), (1, "w/a=")],
    )
    check("previous values", [pair(it["prev_kv"]) for it in events if "prev_kv" in it], ["w/a=1", "w/a=2"])
    check("revision of a delete", events[3]["kv"]["mod_revision"], gone)
    check("a revision in one message", any(all(e in (it["Events"] or []) for e in events[1:3]) for it in watch.messages()))
    both = Child("-w", "json", "watch", "-i")
    both.stdin.write(f"watch --rev={start} {P}w/b\nwatch --rev={start} {P}w0\n".encode())
    check("two watches on a stream", sorted(pair(it["kv"]) for it in both.events(2)), ["w/b=3", "w0=outside"])
    now = put("elsewhere", 1)

    def told():
        both.stdin.write(b"progress\n")
        return any(not it["Events"] and it["Header"]["revision"] >= now for it in both.messages())

    check("progress on request", soon(told))
    later = Child("-w", "json", "watch", "--rev", now + 10, P + "later")
    time.sleep(1)
    want = [it for it in [put("later", n) for n in range(12)] if it >= now + 10]
    check("start in the future", [it["kv"]["mod_revision"] for it in later.events(len(want))], want)


def leases():
    lease = grant(86_400)
    for key in "abc":
        put("l/" + key, 1, "--lease", lease)
    put("l/a", 2, "--ignore-lease")
    put("l/c", "--ignore-value")
    time.sleep(2)
    left = ctl("lease", "timetolive", lease, "--keys")
    check("a day that counts down", (left["granted-ttl"], 86_000 < left["ttl"] < 86_400), (86_400, True))
    check("its keys", sorted(pair({"key": it}) for it in left["keys"]), ["l/a=", "l/b="])
    check("a key names its lease", one("l/a")["lease"], int(lease, 16))
    check("listed", lease.zfill(16) in out("lease", "list"))
    out("lease", "revoke", lease)
    check("revoked", get("l/", "--prefix"), ["l/c=1"])
    check("no time left", ctl("lease", "timetolive", lease)["ttl"], -1)
    refused("ended lease", "requested lease not found", "put", P + "l/a", 1, "--lease", lease)
    lease = grant(4)
    keeper = Child("lease", "keep-alive", lease)
    put("kept", 1, "--lease", lease)
    time.sleep(6)
    check("kept alive", get("kept"), ["kept=1"])
    keeper.kill()
    check("expired", soon(lambda: not get("kept")))


def turns():
    for verb, more in [("lock", []), ("elect", ["me"])]:
        queue = []
        for n in range(3):
            queue.append(Child(verb, P + verb, *more))
            if not soon(lambda verb=verb, n=n: len(get(verb, "--prefix")) == n + 1):
                raise RuntimeError(f"{verb}: nobody queued")
        for n, holder in enumerate(queue):
            soon(holder.lines)
            time.sleep(0.5)
            check(f"{verb}: turn {n + 1}", [bool(it.lines()) for it in queue], [m <= n for m in range(3)])
            holder.terminate()


def compaction():
    old, floor, _ = put("c", 1), put("c", 2), put("c", 3)
    out("compact", "--physical", floor)
    words = "mvcc: required revision has been compacted"
    refused("read below the floor", words, "get", P + "c", "--rev", old)
    refused("compacted twice", words, "compact", floor)
    check("read at the floor", get("c", "--rev", floor), ["c=2"])
    watch = Child("-w", "json", "watch", "--rev", floor, P + "c")
    check("watch at the floor", [pair(it["kv"]) for it in watch.events(2)], ["c=2", "c=3"])
    watch = Child("-w", "json", "watch", "--rev", old, P + "c")
    soon(watch.messages)
    check("watch below it", [(it["Canceled"], it["CompactRevision"]) for it in watch.messages()], [(True, floor)])


try:
    out("get", P)
    for part in (cluster, keys, sizes, transactions, watches, leases, turns, compaction):
        try:
            part()
        except Exception as error:
            check(part.__name__, error, None)
    out("del", "--prefix", P)
except Exception as error:
    check("the server answers", error, None)
finally:
    for child in children:
        child.kill()
        child.wait()
    work.cleanup()
    print(passed, "checks passed")
sys.exit(1 if failed else 0)
