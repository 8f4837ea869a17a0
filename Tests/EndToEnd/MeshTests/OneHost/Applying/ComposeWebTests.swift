// A typical server: a page in PHP, its database, and a proxy with a certificate in front.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ComposeWebTests {
    private static let php = """
        modules=$(php -r 'echo ini_get("extension_dir");'); mkdir -p .$modules
        cp $modules/{mysqlnd,mysqli}.so .$modules/
        """

    private static let database = """
        mkdir -p usr/share/mysql usr/lib/mysql/plugin
        cp -a /usr/share/mysql/{english,charsets} usr/share/mysql/
        """

    private static let page = """
        <?php
        $database = new mysqli("db", "root", "", "shop");
        $database->query("INSERT INTO visits () VALUES ()");
        echo "visit ", $database->query("SELECT COUNT(*) FROM visits")->fetch_row()[0], "\\n";
        """

    private static func file(_ datapath: Datapath, port: UInt16, user: String) -> String {
        """
        x-own: &own {datapath: \(datapath.rawValue)}
        services:
          proxy:
            image: web
            command: caddy run --config /etc/caddy/Caddyfile
            environment: {XDG_DATA_HOME: /data, XDG_CONFIG_HOME: /config}
            volumes: [./Caddyfile:/etc/caddy/Caddyfile:ro, caddy:/data, config:/config]
            ports: ["127.0.0.1:\(port):443"]
            x-mesh: *own
          app:
            image: web
            command: sh -c 'exec php -n -d extension=mysqlnd -d extension=mysqli -S 0.0.0.0:8000 -t /www'
            volumes: [./www:/www:ro]
            labels:
              traefik.http.routers.app.rule: Host(`localhost`)
              traefik.http.services.app.loadbalancer.server.port: 8000
            depends_on: {db: {condition: service_healthy}}
            x-mesh: *own
          db:
            image: maria
            user: \(user)
            command:
              - sh
              - -c
              - |
                mkdir -p /data/db
                exec mariadbd --no-defaults --datadir=/data/db --socket=/tmp/s --lc-messages-dir=/usr/share/mysql \\
                  --skip-grant-tables --bind-address=0.0.0.0
            volumes: [data:/data]
            healthcheck:
              test: mariadb --no-defaults -S /tmp/s -e 'CREATE DATABASE IF NOT EXISTS shop; CREATE TABLE IF NOT EXISTS shop.visits (id INT AUTO_INCREMENT PRIMARY KEY)'
              interval: 1s
              start_period: 1m
            x-mesh: *own
        volumes: {caddy: , config: , data: }
        """
    }

    @Test(
        "PHP with MariaDB answers behind Caddy, with a certificate",
        arguments: Effort.first(of: Setting.pairs))
    func shop(_ setting: Setting) async throws {
        try Skip.unlessInstalled("php", "caddy", "mariadbd", "mariadb", "curl")
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add("web", ImageMaker.usual + ["php", "caddy"], more: ComposeWebTests.php)
            try await maker.add(
                "maria", ImageMaker.usual + ["mariadbd", "mariadb"], more: ComposeWebTests.database)
            let port = try FreePort.next()
            let directory = mesh.makeDirectory("shop")
            try mesh.write(ComposeWebTests.page, to: "shop/www/index.php")
            let file = try mesh.write(
                ComposeWebTests.file(
                    mesh.datapath, port: port, user: maker.hasIdentities ? "www-data" : "\"33:33\""),
                to: "shop/compose.yaml")
            // The replacement for Traefik's labels is in the plan, ready to be copied.
            try mesh.write("", to: "shop/Caddyfile")
            let plan = try await mesh.host("mesh", "plan", file)
            let site = try #require(plan.output.range(of: "localhost {"), "\(plan)")
            let lines = plan.output[site.lowerBound...].split(
                separator: "\n", omittingEmptySubsequences: false)
            let end = try #require(lines.firstIndex(of: "}"))
            let proxied = lines[...end].joined(separator: "\n").replacingOccurrences(
                of: "localhost {", with: "localhost {\n\ttls internal")
            try mesh.write("{\n\tskip_install_trust\n\tadmin off\n}\n\(proxied)\n", to: "shop/Caddyfile")
            let applied = try await mesh.host("mesh", "apply", directory, within: .seconds(180))
            #expect(applied.isSuccess, "\(applied)")
            for number in 1...2 {
                let answer = try await mesh.host(
                    "curl", "-ksS", "--retry", "8", "--retry-all-errors", "-f", "https://localhost:\(port)/")
                #expect(answer.output == "visit \(number)\n", "\(answer)")
            }
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }
}
