import Glibc

package enum DirectoryOwnership {
    /// Returns whether `path` resolves to the directory `shared`, and that directory is owned by a user other than root.
    package static func isNonRootOwnedDirectory(_ shared: String, sameAs path: String) -> Bool {
        var own = stat()
        var found = stat()
        return stat(path, &own) == 0 && stat(shared, &found) == 0 && own.st_ino == found.st_ino
            && own.st_dev == found.st_dev && own.st_uid != 0
    }
}
