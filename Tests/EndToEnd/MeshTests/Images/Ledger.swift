// A program that writes to SQLite, in the journal mode whose files don't survive a plain copy.

import Foundation
import Testing

@testable import Harness

enum Ledger {
    static let programs = ["sh", "sqlite3", "sleep", "cat"]

    /// Each transaction rewrites all accounts, whose balances stay equal to the number of rows in the history. That number
    /// goes to /out/acknowledged after each commit.
    static let script = """
        trap 'exit 0' TERM
        sqlite3 /data/db 'create table if not exists history(n); create table if not exists accounts as
            with recursive c(n) as (select 1 union all select n + 1 from c where n < 300)
            select 0 as balance, randomblob(3000) as filler from c'
        while :; do
            sqlite3 /data/db 'pragma synchronous = off; begin; update accounts set balance = balance + 1;
                insert into history values(1); commit; select count(*) from history' >>/out/acknowledged
            $rest
        done

        """

    /// - Parameter rests: for tests that wait long, since the program would keep a processor busy meanwhile.
    /// - Returns: an OCI layout whose /ledger is that program.
    static func image(_ mesh: Mesh, rests: Bool = false) async throws -> String {
        try Skip.unlessInstalled("sqlite3")
        let file = ImageMaker.file("ledger", (rests ? "rest='sleep 0.03'\n" : "") + script)
        return try await ImageMaker(mesh: mesh).make("ledger", programs, more: file)
    }

    /// The numbers that the program has acknowledged.
    static func acknowledged(in directory: String) -> [Int] {
        let text = (try? String(contentsOfFile: directory + "/acknowledged", encoding: .utf8)) ?? ""
        return text.split(separator: "\n").compactMap { Int($0) }
    }

    /// Opens the database of a backup.
    ///
    /// - Returns: the rows of its history; the test fails unless the database is whole.
    static func rows(inBackup tar: String, _ mesh: Mesh) async throws -> Int {
        let check = """
            set -e; rm -rf checked; mkdir checked; tar -xf "$1" -C checked --no-same-owner --strip-components 1
            sqlite3 checked/db 'pragma integrity_check; select min(balance), max(balance) from accounts;
                select count(*) from history'
            """
        let outcome = try await mesh.host("sh", "-c", check, "sh", tar)
        let rows = Int(outcome.line.split(separator: "\n").last ?? "") ?? -1
        #expect(outcome.line == "ok\n\(rows)|\(rows)\n\(rows)", "\(outcome)")
        return rows
    }
}
