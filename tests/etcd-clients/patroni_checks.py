"""Two PostgreSQL servers under Patroni, which uses the JSON gateway. A failed check raises."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from clusters import free_ports, wait_until

# PostgreSQL refuses to run as root.
USER = "nobody" if os.getuid() == 0 else None


class Server:
    def __init__(self, name, folder, hosts):
        self.name = name
        self.api, self.address = (f"127.0.0.1:{port}" for port in free_ports(2))
        config = {
            "scope": "checks",
            "name": name,
            "etcd3": {"hosts": hosts},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"ttl": 30, "loop_wait": 2}, "initdb": ["no-sync", "no-locale"]},
            "postgresql": {
                "listen": self.address,
                "connect_address": self.address,
                "data_dir": f"{folder}/{name}",
                "pgpass": f"{folder}/{name}.pgpass",
                "parameters": {"unix_socket_directories": folder},
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
            },
        }
        if ca := os.environ.get("ETCDCTL_CACERT"):
            user, password = os.environ["ETCDCTL_USER"].split(":", 1)
            readable = shutil.copyfile(ca, f"{folder}/ca.pem")
            config["etcd3"].update(protocol="https", cacert=readable, username=user, password=password)
        path = Path(folder, f"{name}.yml")
        path.write_text(json.dumps(config))
        self.log = path.with_suffix(".log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen(["patroni", path], cwd=folder, user=USER, stdout=log, stderr=log)

    def request(self, path, body=None):
        data = body and json.dumps(body).encode()
        with urllib.request.urlopen(f"http://{self.api}/{path}", data, timeout=60) as response:
            return response.status == 200

    def sql(self, text):
        command = ["psql", f"postgresql://postgres@{self.address}", "-Atc", text]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    def check(self, name, role, query="select true"):
        try:
            wait_until(name, lambda: self.request(role) and self.sql(query) == "t", pause=1)
        except RuntimeError:
            print(self.log.read_text()[-2000:])
            raise
        print("ok   ", name, flush=True)

    def close(self):
        self.process.terminate()
        self.process.wait(60)


def run(cluster):
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as servers:
        if USER:
            shutil.chown(folder, USER)
        one = servers.enter_context(contextlib.closing(Server("one", folder, cluster.addresses)))
        one.check("bootstrap", "primary")
        one.sql("create table rows as select 1")
        two = servers.enter_context(contextlib.closing(Server("two", folder, cluster.addresses)))
        two.check("replica", "replica", "select count(*) = 1 from rows")
        for number in range(3):
            cluster.restart(number)
        timeline = "select pg_walfile_name(pg_current_wal_lsn()) like '00000001%'"
        one.check("a rolling restart of the store demotes nobody", "primary", timeline)
        one.request("switchover", {"leader": one.name, "candidate": two.name})
        two.check("switchover", "primary", "select not pg_is_in_recovery()")
        two.sql("insert into rows values (2)")
        one.check("the former primary follows", "replica", "select count(*) = 2 from rows")
        two.close()
        one.check("failover after the primary stops", "primary", "select count(*) = 2 from rows")
