// A user and a password for one pull, which no other process sees: skopeo reads them from a file that is removed at once.

import Glibc
import HostSupport
import SystemIO

package struct RegistryLogin {
    let user: String
    let password: String

    package init(user: String, password: String) {
        self.user = user
        self.password = password
    }

    /// In the form of docker's own file.
    func write(for registry: String, to path: String) throws(CommandError) {
        let entry = JSON.object(["auth": .text(Base64.encode(Array("\(user):\(password)".utf8)))])
        let content = JSON.object([
            "auths": .object([JSON.Member(key: registry, value: entry)])
        ])
        do { try FileBytes.create(path, with: Array("\(content)".utf8), isDurable: false) } catch {
            throw CommandError(
                "\(path) can't be written: \(errorText(error.code))", fix: "make room on the disk")
        }
    }
}
