"""Bad days of services. Each function causes that of its page, and follows the page."""

import json

from hosts import HOME, STATE
from network import ADDRESS
from reader import expect, wait_for
from shop import compose, join, open_shop


def failed_deploy(hosts, reader):
    a, good = hosts["a"], compose(web='    x-mesh: {update: {at: "0 4 1 1 *"}}\n')
    open_shop(hosts, good)
    a.write("shop/compose.yaml", good.replace("httpd", "httpx", 1))
    reader.section("Symptom", fails="mesh apply")
    reader.block("mesh history")

    a.write("shop/compose.yaml", good.replace("http://db/", "http://db/wrong"))
    a.run("cd shop && mesh apply && ! curl -sS localhost:8080 | grep Orders")
    reader.block("mesh rollback")
    a.write("shop/compose.yaml", good)
    reader.section()


def cannot_connect(hosts, reader):
    open_shop(hosts, compose())
    hosts["a"].write("shop/compose.yaml", compose(db="    x-mesh: {accepts: [admin]}\n"))
    hosts["a"].run("cd shop && mesh apply")
    reader.section("Symptom", fails="wget")
    reader.section()


def service_down(hosts, reader):
    a = hosts["a"]
    open_shop(hosts, compose())
    a.write("shop/compose.yaml", compose(services=(
        "  worker:\n    image: busybox\n    restart: always\n    environment: [QUEUE]\n"
        "    command: [sh, -c, 'test $$QUEUE && exec sleep 1d; echo QUEUE is not set; exit 1']\n")))
    a.run("cd shop && mesh apply", check=False)
    reader.section()
    expect(a.run("mesh exec worker -- env"), "QUEUE=mail")


def start_authority(hosts):
    """Pebble on the bridge, with a name server that leads every name to the bridge itself. Returns the root of its certificates."""
    folder, order = hosts.folder, hosts.network.order
    order(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -days 2 "
          f"-addext subjectAltName=IP:{ADDRESS} -keyout {folder}/pebble.key -out {folder}/nas/pebble.pem")
    with open(folder + "/pebble.json", "w") as file:
        json.dump({"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443,
                              "certificate": folder + "/nas/pebble.pem", "privateKey": folder + "/pebble.key"}}, file)
    hosts.serve(["pebble-challtestsrv", f"-defaultIPv4={ADDRESS}", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="],
                folder + "/names.log")
    hosts.serve(["env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "pebble", "-config", folder + "/pebble.json",
                 "-dnsserver", "127.0.0.1:8053"], folder + "/pebble.log")
    return wait_for("pebble", lambda: order(f"curl -sf --cacert {folder}/nas/pebble.pem https://{ADDRESS}:15000/roots/0", check=False))


def expire(host, manager):
    """Gives the host a certificate for its own key that the manager has signed on a clock 100 days behind."""
    host.run("mesh trust request --out request")
    host.give("request", manager)
    manager.run(f"faketime -f -100d mesh trust sign request --root {STATE}/trust --out grant --name 'shop/*' --name 'mesh/*'")
    host.power_off()
    # `mesh trust install` would refuse it. The certificate is the last of the grant's byte strings.
    with open(manager.path("grant"), "rb") as file:
        rest = file.read()[2:]
    while rest:
        begin = 2 if rest[0] == 0x58 else 3
        end = begin + int.from_bytes(rest[1:begin], "big")
        certificate, rest = rest[begin:end], rest[end:]
    with open(host.path(STATE + "/issuer/issuer.cert"), "wb") as file:
        file.write(certificate)
    host.boot()


def certificates(hosts, reader):
    a, name = hosts["a"], "shop.example.com"
    a.write("root.pem", start_authority(hosts))
    a.terminal().type(f"export CURL_CA_BUNDLE={HOME}/root.pem")
    open_shop(hosts, compose())
    site = f'{{name: {name}, authority: "https://{ADDRESS}:14000/dir", trust: /mnt/nas/pebble.pem}}'
    a.write("shop/compose.yaml", compose(web=f"    x-mesh: {{site: {site}}}\n"))
    a.run("cd shop && mesh apply", check=False)
    reader.section("Symptom")
    hosts.network.order(f"""curl -sf -d '{{"host": "{name}", "addresses": ["{a.address}"]}}' http://127.0.0.1:8055/add-a""")
    a.run(f"echo {a.address} {name} >>/run/hosts")
    reader.section("A site")
    reader.section("Check afterwards")

    join(hosts, "b", "--may-run 'shop/*'")
    expire(hosts["b"], a)
    reader.section("A host")
    hosts["b"].until("curl -sS -m 5 localhost:8080", "Orders: apples")
