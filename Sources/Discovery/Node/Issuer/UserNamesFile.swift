// /etc/mesh/users and the host's accounts, read again when they have changed.

import Glibc
import Identity
import Primitives

struct UserNamesFile {
    private static let accountsPath = "/etc/passwd"
    private var stamps: [DomainFiles.Stamp] = []
    private var names = UserNames()

    /// The rules as they are now. A file with a mistake is ignored as a whole, and the log says why.
    mutating func current() -> UserNames {
        let found = [UserNames.path, UserNamesFile.accountsPath].map { DomainFiles.stamp($0) }
        guard found != stamps else { return names }
        stamps = found
        let accounts = UserNamesFile.accounts(in: UserNamesFile.read(UserNamesFile.accountsPath) ?? "")
        names = UserNames(accounts: accounts)
        guard let text = UserNamesFile.read(UserNames.path) else { return names }
        do { names = try UserNames(parsing: text, accounts: accounts) } catch { NodeProgram.say("\(error)") }
        return names
    }

    /// Accounts of a directory service aren't in it: the file names those by their number.
    private static func accounts(in text: String) -> [UInt32: String] {
        var accounts: [UInt32: String] = [:]
        for line in text.lines {
            let fields = line.split(separator: ":", omittingEmptySubsequences: false)
            guard fields.count > 2, let number = UInt32(fields[2]), accounts[number] == nil else { continue }
            accounts[number] = String(fields[0])
        }
        return accounts
    }

    /// Nil where there is none, or where others than root may write it.
    private static func read(_ path: String) -> String? {
        let file = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard file >= 0 else {
            if errno != ENOENT { NodeProgram.say("cannot read \(path): \(String(cString: strerror(errno)))") }
            return nil
        }
        defer { close(file) }
        var status = stat()
        guard fstat(file, &status) == 0, status.st_uid == 0, status.st_mode & (S_IWGRP | S_IWOTH) == 0,
            status.st_size <= Limits.userNamesBytesMaximum
        else {
            NodeProgram.say(
                "ignoring \(path): it must be owned by root, writable only by root, and under 1 MiB")
            return nil
        }
        var bytes = [UInt8](repeating: 0, count: Int(status.st_size))
        let count = Glibc.read(file, &bytes, bytes.count)
        return String(decoding: bytes.prefix(max(0, count)), as: UTF8.self)
    }
}
