"""Bad days of volumes. Each function causes that of its page, and follows the page."""

import re
import shutil

from hosts import STATE
from reader import expect
from shop import COPIES, compose, open_shop

BACKUP = "backup: {to: /mnt/nas/shop}"


def restore(hosts, reader):
    a, text = hosts["a"], compose(f"x-mesh: {{{BACKUP}}}\n")
    # The order comes first, so that every backup has it.
    open_shop(hosts, compose())
    a.write("shop/compose.yaml", text)
    reader.values["bcfbe737…"] = re.search(r"RESTIC_PASSWORD=(\S+)", a.run("cd shop && mesh apply"))[1]
    a.run("mesh volume backup shop/data")
    a.run("echo a long passphrase >passphrase && mesh hosts backup a.backup --passphrase-file passphrase")
    a.run("mesh volume backup shop/data shop/data.tar")
    reader.values["5d1f03aa"] = re.findall(r"^[0-9a-f]{8}", a.run("mesh volume backups shop"), re.MULTILINE)[0]
    for heading in ("From a backup", "From a file"):
        a.run("mesh exec db -- sh -c 'echo garbage >/data/orders'")
        reader.section("Symptom")
        reader.section(heading)
        a.until("curl -sS -m 5 localhost:8080", "Orders: apples")

    for file in ("a.backup", "passphrase"):
        a.give(file, hosts["b"])
    hosts["b"].write("shop/compose.yaml", text)
    hosts.destroy("a")
    reader.section("A whole host")
    hosts["b"].until("curl -sS -m 5 localhost:8080", "Orders: apples")

    hosts.destroy("b")
    hosts["c"].write("shop/compose.yaml", text)
    hosts.terminal("c").type("cd shop")
    reader.section()


def data_unprotected(hosts, reader):
    a = hosts["a"]
    open_shop(hosts, compose(f"x-mesh: {{{BACKUP}}}\n"), "b")
    a.write("shop/compose.yaml", compose(f"x-mesh: {{copies: 2, {BACKUP}}}\n"))
    a.run("mesh hosts cordon b && cd shop && mesh apply && mesh volume backup shop/data")
    shutil.rmtree(hosts.folder + "/nas/shop")
    expect(a.run("mesh volume backup shop/data", check=False), "is missing")
    reader.section()
    hosts["b"].run(f"grep -rx apples {STATE}")


def set_aside(hosts, reader):
    a = hosts["a"]
    open_shop(hosts, compose(COPIES), "b")

    def empty_the_volume(home):
        home.run(f"mesh stop db && rm {STATE}/volumes/shop/data/orders")
        expect(home.run("mesh restart db", check=False), "is empty, but previously had files")

    empty_the_volume(a)
    reader.section("Symptom")
    reader.block("mesh volume accept")
    a.until("curl -sS -m 5 localhost:8080", "Orders:")
    a.run("curl -sS -d pears localhost:8080 && mesh volume copy shop/data")
    reader.section("Use or remove the other version")
    reader.section("Check afterwards")

    # The other choice, now that b is the home.
    hosts["b"].until("mesh volume list", "a (")
    empty_the_volume(hosts["b"])
    reader.section("Choose a version")
    a.until("curl -sS -m 5 localhost:8080", "Orders: apples")
