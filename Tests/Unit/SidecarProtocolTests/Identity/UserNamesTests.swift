import Identity
import Testing

@Suite("Names of Unix users")
struct UserNamesTests {
    private static let accounts: [UInt32: String] = [1001: "ann", 1002: "bob", 1003: "default", 1004: "a_b"]

    private func permits(_ name: String, _ user: UInt32, _ file: String = "") throws -> Bool {
        let parts = name.split(separator: "/").map(String.init)
        return try UserWorkloadRules(parsing: file, accounts: UserNamesTests.accounts)
            .permits(try WorkloadName(namespace: parts[0], name: parts[1]), userID: user)
    }

    @Test("without a line a user has the namespace that is called as the user is, and no other")
    func ownNamespace() throws {
        #expect(try permits("ann/web", 1001))
        #expect(try !permits("ann/web", 1002))
        #expect(try !permits("default/web", 1001))
        // Where everybody is who says no namespace, nobody's name counts; nor does one that merely looks alike.
        #expect(try !permits("default/web", 1003))
        #expect(try !permits("a-b/web", 1004))
        #expect(try !permits("ann/web", 7))
    }

    @Test(
        "a file means the same however it was written",
        arguments: [
            "ann shop/web tools/*\n1002 play/*\n", "\u{FEFF}ann: shop/web, tools/*\r\n1002\tplay/*",
            "# who may what\n\n  ann  Shop/Web  # the shop\nann tools/*\n bob play/*",
        ])
    func spellings(file: String) throws {
        #expect(try permits("shop/web", 1001, file))
        #expect(try permits("tools/any", 1001, file))
        #expect(try permits("play/any", 1002, file))
        #expect(try !permits("shop/cart", 1001, file))
        #expect(try !permits("shop/web", 1002, file))
    }

    @Test("a star is everybody, and a name alone is in the default namespace")
    func everybody() throws {
        #expect(try permits("default/web", 7, "* web"))
        #expect(try !permits("shop/web", 7, "* web"))
    }

    @Test(
        "a line that can't be read names itself, and no line counts",
        arguments: ["ann", "ann a/b/c", "ann sh op!/x", ": web"])
    func mistakes(line: String) {
        let error = #expect(throws: UserWorkloadRulesError.self) {
            try UserWorkloadRules(parsing: "bob play/*\n\(line)\n", accounts: [:])
        }
        #expect(error?.line == 2)
        #expect(error?.description.hasPrefix("/etc/mesh/users:2: ") == true)
    }

    @Test("a refusal says what to call it, or which line to add")
    func refusals() throws {
        let names = UserWorkloadRules(accounts: UserNamesTests.accounts)
        let web = try WorkloadName(namespace: "default", name: "web")
        #expect(
            names.refusalMessage(of: web, userID: 1001)
                == "user ann may not run as default/web on this host: name it ann/web, or have root add the line"
                + " `ann default/web` to /etc/mesh/users")
        #expect(
            names.refusalMessage(of: web, userID: 7)
                == "user 7 may not run as default/web on this host: have root add the line `7 default/web` to"
                + " /etc/mesh/users")
    }
}
