// The Unix user on whose behalf the launcher runs.

import CLinuxShims
import Glibc

struct UnixAccount: Equatable, Sendable {
    var userID: uid_t
    var groupID: gid_t
    /// The user name from the password database, or the numeric user ID if there is no entry.
    var name: String
    /// The home directory, or nil if the password database has no entry.
    var home: String?

    /// Returns the effective user's account. The password database lookup takes a millisecond, so it is skipped for root if HOME
    /// is set.
    static func current() -> UnixAccount {
        var account = UnixAccount(userID: geteuid(), groupID: getegid(), name: "\(geteuid())", home: nil)
        if account.userID == 0, let home = MeshDirectorySetup.environmentVariable("HOME") {
            account.name = "root"
            account.home = home
            return account
        }
        if let entry = getpwuid(account.userID) {
            account.name = String(cString: entry.pointee.pw_name)
            account.home = String(cString: entry.pointee.pw_dir)
        }
        return account
    }

    static func named(_ name: String) throws(LaunchFailure) -> UnixAccount {
        guard let entry = getpwnam(name) else {
            throw LaunchFailure(
                "user \(name) does not exist on this host", fix: "use a name that `getent passwd` lists")
        }
        return UnixAccount(
            userID: entry.pointee.pw_uid, groupID: entry.pointee.pw_gid, name: name,
            home: String(cString: entry.pointee.pw_dir))
    }

    /// Permanently switches this process to the account's user and groups, and updates the environment to match.
    func switchToUser() throws(LaunchFailure) {
        try checked(initgroups(name, groupID), "cannot set the groups of \(name)")
        try checked(setgid(groupID), "cannot switch to group \(groupID) of \(name)")
        try checked(setuid(userID), "cannot switch to user \(name)") {
            $0 == EAGAIN ? "raise the user's process limit (ulimit -u)" : ""
        }
        // Make the process dumpable again, because changing IDs makes root the owner of /proc/self, including the ID maps.
        mesh_set_dumpable(1)
        setenv("USER", name, 1)
        setenv("LOGNAME", name, 1)
        if let home { setenv("HOME", home, 1) }
        for variable in ["XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"] {
            unsetenv(variable)
        }
    }
}
