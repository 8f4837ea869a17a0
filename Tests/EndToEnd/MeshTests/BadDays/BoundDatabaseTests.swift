// Real databases on a bind start from copies, moves and backups that were made while they wrote.
//
// `MESH_DATABASE_ROUNDS` names a number of rounds for each database and kind of user. Without it one round runs for MariaDB.

import Foundation
import Testing

@testable import Harness

@Suite("Databases on binds", .scheduled(.long, minutes: 30))
struct BoundDatabaseTests {
    enum Database: CaseIterable {
        case postgres, mariadb, sqlite

        /// Starts the server, and defines `sql`, which reads statements.
        var start: String {
            switch self {
            case .postgres:
                """
                PATH=\(Installed.postgres)/bin:$PATH
                [ -d /db/pg ] || initdb -N -U u --wal-segsize 1 /db/pg
                rm -f /db/pg/postmaster.pid
                postgres -D /db/pg -h 127.0.0.1 -k '' &
                sql() { psql -qAt -v ON_ERROR_STOP=1 -U u -h 127.0.0.1 postgres; }
                """
            case .mariadb:
                """
                options='--no-defaults --datadir=/db/my --innodb-log-file-size=4M'
                [ -d /db/my ] || mariadb-install-db $options
                /usr/sbin/mariadbd $options --socket=/tmp/s --skip-networking --skip-grant-tables &
                sql() { mariadb --no-defaults -nN -S /tmp/s test; }
                """
            case .sqlite: "sql() { sqlite3 -batch -bail /db/file; }"
            }
        }
    }

    private static let rounds: Int? = ProcessInfo.processInfo.environment["MESH_DATABASE_ROUNDS"].flatMap {
        Int($0)
    }

    /// Each transaction changes two tables, and is acknowledged with its number. Each start reports the rows, if both tables agree.
    private static let writer = """
        until echo 'select 1;' | sql; do sleep 0.2; done
        echo 'create table if not exists history (n int primary key); create table if not exists total (n int);
            insert into total select 0 where not exists (select * from total);' | sql
        found=$(echo 'select n from total where n = (select count(*) from history);' | sql)
        echo "${found:--1} $(tail -n 1 /out/rows)" >>/out/starts
        while sleep 0.05; do
            echo 'begin; update total set n = n + 1; insert into history select n from total; commit; select n from total;'
        done | sql >>/out/rows
        """

    private func project(reportingTo out: String) -> String {
        """
        x-mesh: {copies: 2, shared: [\(out)], backup: {to: 'host:b', trial: files, keep: 50}}
        services:
          db:
            image: box
            user: www-data
            command: [sh, /run.sh]
            stop_signal: SIGKILL
            volumes: ['/usr:/usr:ro', './run.sh:/run.sh:ro', './data:/db', '\(out):/out']
        """
    }

    @Test(
        "each start has every row that was acknowledged before its copy, move or backup",
        arguments: rounds == nil ? [.mariadb] : Database.allCases,
        rounds == nil ? [.ordinary] : Starter.allCases)
    func starts(_ database: Database, _ starter: Starter) async throws {
        try Skip.unlessInstalled("restic", "sqlite3", "mariadb", Installed.postgres + "/bin/postgres")
        try await LocalNetwork.with("a", "b", as: starter) { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            let out = try NetworkShare.directory()
            func lines(_ name: String) -> [[Int]] {
                ((try? String(contentsOfFile: "\(out)/\(name)", encoding: .utf8)) ?? "").split(
                    separator: "\n"
                ).map {
                    $0.split(separator: " ").compactMap { Int($0) }
                }
            }
            /// The last acknowledged row, once more have come.
            func written() async throws -> Int {
                let count = lines("rows").count
                return try await awaited("more rows", within: DataHosts.slow) {
                    lines("rows").dropFirst(count + 2).last?.first
                }
            }
            /// The rows that the next start finds, and the last one acknowledged before it.
            func start(by body: () async throws -> Void) async throws -> [Int] {
                let count = lines("starts").count
                try await body()
                return try await awaited("a start", within: DataHosts.slow) {
                    lines("starts").dropFirst(count).first
                }
            }
            try a.mesh.write(database.start + "\n" + Self.writer + "\n", to: "run.sh")
            try await site.shell(a, "mkdir -m 777 data")
            try await site.apply(project(reportingTo: out), on: a)
            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)

            for _ in 0..<(Self.rounds ?? 1) {
                let copied = try await written()
                try await site.copy("db", from: a)
                let fromCopy = try await start {
                    try await site.type(a, "stop", "p/db")
                    try await site.type(a, "volume", "restore", volume)
                    #expect(try await site.type(a, "apply").contains("running on b"))
                }
                try #require(fromCopy[0] >= copied)

                _ = try await written()
                let moved = try await start { try await site.type(b, "volume", "move", volume, "a") }
                try #require(moved[0] >= moved[1])

                let saved = try await written()
                try await site.type(a, "volume", "backup", volume)
                let fromBackup = try await start {
                    try await site.type(a, "stop", "p/db")
                    #expect(
                        try await site.type(a, "volume", "restore", "--backup", volume).contains(
                            "/data again"))
                    try await site.type(a, "apply")
                }
                try #require(fromBackup[0] >= saved)
            }
            print(
                "DATABASE: \(database), \(starter): \(lines("starts").count - 1) starts, \(lines("rows").count) rows"
            )
        }
    }
}
