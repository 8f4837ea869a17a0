// Caches /etc/mesh/users and the host's user accounts, and rereads them when they change.

import Glibc
import Identity
import Primitives

struct UserWorkloadRulesCache {
    private static let accountsPath = "/etc/passwd"
    private var stamps: [TrustDomainStorage.FileVersion] = []
    private var names = UserWorkloadRules()

    /// Returns the current rules for users' workload names. If /etc/mesh/users has an error, the whole file is ignored and the
    /// error is logged.
    mutating func currentRules() -> UserWorkloadRules {
        let found = [UserWorkloadRules.path, UserWorkloadRulesCache.accountsPath].map {
            TrustDomainStorage.fileVersion($0)
        }
        guard found != stamps else { return names }
        stamps = found
        let accounts = UserWorkloadRulesCache.parseUserNamesByID(
            fromPasswdFile: UserWorkloadRulesCache.readRootOwnedFile(UserWorkloadRulesCache.accountsPath)
                ?? "")
        names = UserWorkloadRules(accounts: accounts)
        guard let text = UserWorkloadRulesCache.readRootOwnedFile(UserWorkloadRules.path) else {
            return names
        }
        do { names = try UserWorkloadRules(parsing: text, accounts: accounts) } catch {
            NodeProgram.writeLogLine("\(error)")
        }
        return names
    }

    /// Parses /etc/passwd into user names by ID. Accounts from a directory service aren't listed there, so /etc/mesh/users must
    /// refer to them by number.
    private static func parseUserNamesByID(fromPasswdFile text: String) -> [UInt32: String] {
        var accounts: [UInt32: String] = [:]
        for line in text.lines {
            let fields = line.split(separator: ":", omittingEmptySubsequences: false)
            guard fields.count > 2, let number = UInt32(fields[2]), accounts[number] == nil else { continue }
            accounts[number] = String(fields[0])
        }
        return accounts
    }

    /// Returns a file's text, or nil if the file is missing, unreadable, too large, not owned by root, or writable by its group
    /// or others.
    private static func readRootOwnedFile(_ path: String) -> String? {
        let file = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard file >= 0 else {
            if errno != ENOENT {
                NodeProgram.writeLogLine("cannot read \(path): \(String(cString: strerror(errno)))")
            }
            return nil
        }
        defer { close(file) }
        var status = stat()
        guard fstat(file, &status) == 0, status.st_uid == 0, status.st_mode & (S_IWGRP | S_IWOTH) == 0,
            status.st_size <= Limits.userNamesBytesMaximum
        else {
            NodeProgram.writeLogLine(
                "ignoring \(path): it must be owned by root, writable only by root, and under 1 MiB")
            return nil
        }
        var bytes = [UInt8](repeating: 0, count: Int(status.st_size))
        let count = Glibc.read(file, &bytes, bytes.count)
        return String(decoding: bytes.prefix(max(0, count)), as: UTF8.self)
    }
}
