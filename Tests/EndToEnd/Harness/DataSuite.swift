import Foundation
import Testing

/// The commands and the PostgreSQL image that the tests of volumes share.
protocol DataSuite {}

extension DataSuite {
    static var slow: Duration { .seconds(90) }

    @discardableResult
    func succeed(_ host: Host, _ words: String...) async throws -> String {
        let outcome = try await host.start(["mesh"] + words, as: words[0]).outcome(within: Self.slow)
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.output
    }

    func join(_ guests: [Host], to host: Host, mayRun names: String = "*/*") async throws {
        let code = try await host.invite("--may-run", names, "--hosts", "\(guests.count)")
        for guest in guests { try await succeed(guest, "join", "--host", guest.name, code) }
    }

    func ownName(_ host: Host) async throws -> String {
        try #require(
            try JSON(parsing: try await succeed(host, "hosts", "--json")).list.first { $0["own"].isTrue }?[
                "host"
            ].text)
    }

    func volumes(_ host: Host) async throws -> [JSON] {
        let list = try JSON(parsing: try await succeed(host, "volume", "list", "--json"))
        return list["volumes"].list + list["elsewhere"].list
    }

    func holders(of volume: String, _ host: Host) async throws -> [String] {
        try await volumes(host).first { $0["volume"].text == volume }?["copies"].list.compactMap {
            $0["host"].text
        } ?? []
    }

    static var postgres: String { Installed.postgres }

    private static var database: String {
        """
        export PATH=$PATH:\(postgres)/bin PGDATA=/data/pg
        [ -d $PGDATA ] || { initdb --no-sync -U shop -A trust && echo 'host all all all trust' >>$PGDATA/pg_hba.conf; }
        exec postgres -h '*' -k /tmp

        """
    }

    /// `/cgi-bin/shop?add` takes an order; each page says how many there are.
    private static var page: String {
        """
        #!/bin/sh
        [ "$QUERY_STRING" = add ] && add='insert into orders values (1);'
        printf 'Content-Type: text/plain\\r\\n\\r\\n%s ' "$(cat /tmp/greeting)"
        \(postgres)/bin/psql -qAt -h db -U shop postgres \\
            -c "create table if not exists orders (n int); $add select count(*) from orders"

        """
    }

    func shopImage(_ mesh: Mesh, with programs: [String] = []) async throws -> String {
        try Skip.unlessInstalled("busybox", Self.postgres + "/bin/postgres")
        let more = """
            mkdir -p .\(Self.postgres)/bin .\(Self.postgres)/lib usr/share/postgresql srv/cgi-bin
            for name in postgres initdb psql pg_isready; do
                cp \(Self.postgres)/bin/$name .\(Self.postgres)/bin/
                ldd \(Self.postgres)/bin/$name | grep -o '/[^ ]*' | while read -r library; do
                    mkdir -p ".$(dirname "$library")"; [ -e ".$library" ] || cp -L "$library" ".$library"
                done
            done
            cp \(Self.postgres)/lib/{plpgsql,dict_snowball}.so .\(Self.postgres)/lib/
            cp -rL /usr/share/postgresql/\(Installed.postgresVersion) usr/share/postgresql/; mkdir usr/share/zoneinfo
            \(ImageMaker.file("database", Self.database))
            \(ImageMaker.file("srv/cgi-bin/shop", Self.page)); chmod 755 srv/cgi-bin/shop
            """
        return try await ImageMaker(mesh: mesh).make("shop", ["sh", "cat", "busybox"] + programs, more: more)
    }
}
