// PostgreSQL's log between two snapshots.

import Foundation
import Glibc
import Testing

@testable import Harness

/// A database that takes rows without rest, and has a copy on `holder`.
private struct Bookings {
    /// Small segments, so that a few statements fill and recycle some.
    static let script = """
        export PATH=$PATH:\(DataTests.postgres)/bin PGDATA=/data/pg
        [ -d $PGDATA ] || { initdb --no-sync -U shop -A trust --wal-segsize=1 && first=yes; }
        [ -z "$first" ] || while busybox sleep 0.2; do
            psql -qAt -h /tmp -U shop postgres -c 'create table if not exists rows (n serial)' \\
                -c 'insert into rows default values' \\
                -c 'select max(n), ceil(extract(epoch from clock_timestamp())) from rows' >>/out/acknowledged
        done &
        exec postgres -h '' -k /tmp -c min_wal_size=4MB -c checkpoint_timeout=1h

        """

    let holder: Host
    let out: String

    /// Each row's number, and a time after its commit.
    var acknowledged: [(row: Int, time: Int)] {
        let text = (try? String(contentsOfFile: out + "/acknowledged", encoding: .utf8)) ?? ""
        return text.split(separator: "\n").map { $0.split(separator: "|").compactMap { Int($0) } }
            .filter { $0.count == 2 }.map { ($0[0], $0[1]) }
    }

    @discardableResult
    func ask(_ host: Host, _ statements: [String]) async throws -> Outcome {
        let psql = [DataTests.postgres + "/bin/psql", "-qAt", "-h", "/tmp", "-U", "shop", "postgres"]
        return try await host.start(
            ["mesh", "exec", "shop/db"] + psql + statements.flatMap { ["-c", $0] }, as: "psql"
        )
        .outcome(within: DataTests.slow)
    }

    /// The moment that the copy is said to show.
    func told() async throws -> Int {
        let text = try await DataTests().volumes(holder).first?["copies"].list.first?["time"].text
        return Int(text.flatMap(ISO8601DateFormatter().date)?.timeIntervalSince1970 ?? 0)
    }

    /// Waits until the copy is said to have a row that is written from now on.
    func catchUp() async throws {
        let count = acknowledged.count
        let row = try await awaited("a row", within: DataTests.slow) { acknowledged.dropFirst(count).first }
        try await eventually("the copy to have row \(row.row)", within: DataTests.slow) {
            try await Task.sleep(for: .milliseconds(500))
            return try await told() > row.time
        }
    }
}

extension DataTests {
    @Test(
        "PostgreSQL's copy follows the log across a gap and a full disk, and has every row up to the reported time"
    )
    func postgresLog() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let disk = b.mesh.state + "/volumes"
            try await b.succeed(["mkdir", "-p", "-m", "700", b.mesh.state, disk])
            try await b.succeed(["mount", "-t", "tmpfs", "-o", "size=400m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let db = try await startBookings(on: a, beside: b)
            let first = try await ownName(a)
            let segment = ["insert into rows default values", "select pg_switch_wal()"]

            // Segments are recycled while the holder stands still.
            let stall = try await b.lockStore("log-")
            #expect(
                try await db.ask(a, Array(repeating: segment + ["checkpoint"], count: 6).flatMap { $0 })
                    .isSuccess)
            close(stall)
            try await db.catchUp()

            // From here on the log alone reaches the copy.
            let pause = try await a.lockStore("own-")
            defer { close(pause) }
            try await b.succeed(["sh", "-c", "! cat /dev/zero >\(disk)/.filler"])
            try await eventually("the reason", within: Self.slow) {
                try await succeed(a, "volume", "list").contains(
                    "cannot send PostgreSQL's log to b: not enough disk space: ")
            }
            unlink(disk + "/.filler")
            #expect(try await db.ask(a, segment + segment).isSuccess)
            try await db.catchUp()
            #expect(try await db.ask(a, ["checkpoint", "create table late as select 7"] + segment).isSuccess)
            try await db.catchUp()
            try await eventually("the image beside the copy", within: Self.slow) {
                try await succeed(b, "image", "list").contains("shop")
            }

            try await a.cutOff()
            await a.kill()
            try await eventually("the loss to be told") {
                try await b.mesh("ps").output.contains("shop/db waits")
            }
            let told = try await db.told()
            try await succeed(b, "drain", first, "--off")
            let last = try #require(db.acknowledged.last { $0.time <= told }).row
            let found = try await awaited("the database on b", within: Self.slow) { () -> Outcome? in
                let outcome = try await db.ask(
                    b, ["table late", "select count(*) from rows where n <= \(last)"])
                return outcome.isSuccess ? outcome : nil
            }
            #expect(found.line == "7\n\(last)", "\(found)")
        }
    }

    private func startBookings(on home: Host, beside holder: Host) async throws -> Bookings {
        let db = Bookings(holder: holder, out: try NetworkShare.directory())
        try await succeed(home, "image", "import", try await shopImage(home.mesh), "shop")
        let file = try home.mesh.write(
            """
            name: shop
            services:
              db:
                image: shop
                user: www-data
                command: [sh, /script]
                stop_signal: SIGINT
                volumes: [data:/data, "\(db.out):/out", "\(try home.mesh.write(Bookings.script, to: "script")):/script:ro"]
                x-mesh: {copies: 2, shared: [/out]}
            volumes: {data: {}}

            """, to: "compose.yaml")
        try await succeed(home, "apply", "--invite", "1", file)
        try await eventually("a row", within: Self.slow) { !db.acknowledged.isEmpty }
        try await join([holder], to: home)
        try await db.catchUp()
        return db
    }
}
