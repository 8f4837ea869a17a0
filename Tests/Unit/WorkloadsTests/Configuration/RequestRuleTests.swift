import Foundation
import SeededInput
import Testing
import Workloads

@Suite("Request rules")
struct RequestRuleTests {
    private func allows(_ rule: String, _ target: String, method: String = "GET") throws -> Bool {
        let rule = try RequestRule(parsing: rule)
        return RequestPath(target: Array(target.utf8)).map { rule.allows(method, $0) } ?? false
    }

    @Test(
        "a path matches exactly, or by whole segments",
        arguments: [
            (
                "GET /orders", ["/orders", "/orders?a=/../%", "http://api:80/orders"],
                ["/orders/", "/Orders", "/orders;x", "//orders"]
            ),
            (
                "GET /items/*",
                ["/items/", "/items/a%20b/c", "/items/a%2Fb", "/items/.git", "/items/...", "/items/a;v=1"],
                ["/items", "/items2/", "/%69tems/1", "/items%2F1", "/items\\1", "/items;x/1", "/x?/items/1"]
            ),
            (
                "get  /café/*", ["/café/1", "/caf%C3%A9/1", "/caf%c3%a9/1"],
                ["/cafe/1", "/%63af%C3%A9/1", "/caf%25C3%25A9/1"]
            ),
            (
                "GET /orders/*/items", ["/orders/7/items", "/orders/a%20b/items?x", "/orders/*/items"],
                [
                    "/orders/items", "/orders//items", "/orders/7/8/items", "/orders/7%2F8/items",
                    "/orders/7/items/",
                    "/orders/7\\8/items", "/orders/;x/items", "/orders/%20/items",
                ]
            ),
            ("GET /*/a/*", ["/b/a/", "/b/a/c/d"], ["/a/", "/b/a", "/b/c/a/"]),
            ("* /a%2fb", ["/a%2Fb"], ["/a/b"]), ("GET /*", ["/", "//a"], ["*"]),
        ])
    func matching(_ rule: String, _ allowed: [String], _ denied: [String]) throws {
        for target in allowed { #expect(try allows(rule, target), "\(target)") }
        for target in denied { #expect(try !allows(rule, target), "\(target)") }
        #expect(try allows(rule, allowed[0], method: "HEAD") == rule.hasPrefix("*"))
    }

    @Test(
        "a path that servers resolve differently has no reading",
        arguments: [
            "/a/..", "/a/./b", "/a/%2e%2E/b", "/a/..;x/b", "/a/..%3b/b", "/a\\..\\b", "/a/x;%2f..%2fb",
            "/a/..%20", "/a/..#",
            "/a%00", "/a%", "/a%u002e", "/a\tb", "", "a/b", "http://h\\x/a", "http://u@h/a", "http://h",
            "http://../a",
        ])
    func ambiguous(_ target: String) { #expect(RequestPath(target: Array(target.utf8)) == nil) }

    @Test("records show neither credentials nor control characters")
    func printable() {
        #expect(RequestPath.printablePath(Array("/é\u{1B}\"?token=1".utf8)) == "/%C3%A9%1B%22")
        #expect(RequestPath.printablePath(Array("http://user:secret@h/a".utf8)) == "*")
        #expect(RequestPath.printablePath([UInt8](repeating: 0x2F, count: 60_000)).count == 203)
    }

    /// Resolves a path like a server that applies some of the usual steps, in some order.
    private func resolved(_ target: String, _ numbers: inout SeededNumbers) -> [String] {
        let steps: [(String) -> String] = [
            { $0.removingPercentEncoding ?? $0 }, { $0.replacingOccurrences(of: "\\", with: "/") },
            {
                $0.components(separatedBy: "/").map { $0.components(separatedBy: ";")[0] }.joined(
                    separator: "/")
            },
            { $0.replacingOccurrences(of: "//", with: "/") }, { $0.trimmingCharacters(in: .whitespaces) },
        ]
        var path = String(target.prefix { $0 != "?" && $0 != "#" })
        for step in steps.shuffled(using: &numbers).dropFirst(numbers.below(4)) { path = step(path) }
        return path.components(separatedBy: "/").dropFirst().reduce(into: []) { segments, segment in
            if segment == ".." { _ = segments.popLast() } else if segment != "." { segments.append(segment) }
        }
    }

    @Test("no server's reading of an allowed path leaves the allowed directory")
    func confinement() throws {
        let parts = [
            "/", "/", "..", "..", ".", "%2e", "%2F", "\\", "%5c", ";", "%3B", "a", "items", "%20", "?", "#",
            "%25",
        ]
        var numbers = SeededNumbers(state: 86)
        var (allowed, escaped) = (0, 0)
        for _ in 0..<10_000 {
            let target =
                "/items/" + (0...numbers.below(6)).map { _ in parts[numbers.below(parts.count)] }.joined()
            let isInside = resolved(target, &numbers).first == "items"
            if !isInside { escaped += 1 }
            guard try allows("GET /items/*", target) else { continue }
            allowed += 1
            #expect(isInside, "\(target)")
        }
        #expect(allowed > 1_000 && escaped > 100)
    }

    @Test("a deny matches every path that some server's reading puts into the denied directory")
    func denial() throws {
        let rule = try RequestRule(parsing: "GET /admin/*")
        func isDenied(_ target: String) -> Bool {
            RequestPath(target: Array(target.utf8))?.lenientInterpretations.map {
                rule.matchesAsDenyRule(method: "HEAD", pathInterpretations: $0)
            } ?? true
        }
        #expect(
            ["/admin", "/ADMIN/x", "//host/admin/x", "/;a%2fb/admin/x", "/admin%09"].allSatisfy(isDenied))
        #expect(!["/", "/admins", "/x/admin/", "/a%20b;c/é"].contains(where: isDenied))
        let parts = ["/", "/", "admin", "%61dmin", "%2F", "\\", "%5c", ";", "%3B", "a", "%20", ".."]
        var (numbers, inside) = (SeededNumbers(state: 86), 0)
        for _ in 0..<10_000 {
            let target = "/" + (0...numbers.below(7)).map { _ in parts[numbers.below(parts.count)] }.joined()
            guard resolved(target, &numbers).first(where: { !$0.isEmpty }) == "admin" else { continue }
            inside += 1
            #expect(isDenied(target), "\(target)")
        }
        #expect(inside > 300)
    }

    @Test("a wildcard segment allows no more, and denies no less, than some server reads as one segment")
    func wildcardSegments() throws {
        let rule = try RequestRule(parsing: "GET /a/*/b")
        let parts = ["/", "x", "x", "b", "%2F", "\\", "%5c", ";", "%3B", "%20", ".", "%2e"]
        var (numbers, allowed, inside) = (SeededNumbers(state: 103), 0, 0)
        for _ in 0..<10_000 {
            let target =
                "/a/" + (0...numbers.below(4)).map { _ in parts[numbers.below(parts.count)] }.joined() + "/b"
            guard let path = RequestPath(target: Array(target.utf8)) else { continue }
            let segments = resolved(target, &numbers).filter { !$0.isEmpty }
            let isInside = segments.count == 3 && segments.last == "b"
            if rule.allows("GET", path) {
                allowed += 1
                #expect(isInside, "\(target)")
            }
            guard isInside, let readings = path.lenientInterpretations else { continue }
            inside += 1
            #expect(
                rule.matchesAsDenyRule(
                    method: "GET", pathInterpretations: readings,
                    hasAmbiguousSegments: path.hasAmbiguousSegments),
                "\(target)")
        }
        #expect(allowed > 1_000 && inside > allowed)
    }

    @Test("a damaged rule is refused or survives its own spelling, and a damaged path stays inside its rule")
    func mutations() throws {
        let prefix = try RequestRule(parsing: "GET /items/*")
        let property: Mutations.Property = (
            "rules",
            { bytes in
                if let rule = try? RequestRule(parsing: String(decoding: bytes, as: UTF8.self)) {
                    precondition((try? RequestRule(parsing: rule.description)) == rule)
                }
                let shown = RequestPath.printablePath(bytes)
                precondition(shown.utf8.allSatisfy { (0x21...0x7E).contains($0) })
                guard let path = RequestPath(target: bytes), prefix.allows("GET", path) else { return }
                precondition(
                    path.lenientInterpretations.map {
                        prefix.matchesAsDenyRule(method: "GET", pathInterpretations: $0)
                    } != false
                )
                precondition(shown.hasPrefix("/items/") && !shown.contains("/../"))
            }
        )
        let seeds = [
            "GET /items/*", "* /caf%C3%A9;a", "/items/a../%2e%2ex/b;c?d", "http://[::1]:80/items/é\\x",
        ]
        try Mutations.check("rules", of: [property], from: seeds.map { Array($0.utf8) })
    }
}
