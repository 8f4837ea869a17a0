// The drop-ins that `systemctl edit` and similar tools add to a unit: the files `UNIT.d/*.conf` (systemd.unit(5)).

enum SystemdDropIns {
    /// The drop-in search directories for system units and for user units. A file in a later directory replaces one of the same name.
    private static let places: [[String]] = ["system", "user"].map { kind in
        ["/lib", "/usr/lib", "/usr/local/lib", "/run", "/etc"].map { "\($0)/systemd/\(kind)" }
    }

    /// Returns a unit's drop-ins in increasing order of precedence.
    ///
    /// - Parameters:
    ///   - unit: the unit's name, including its instance if it has one.
    ///   - directory: the directory that contains the unit file.
    static func dropIns(_ unit: String, in directory: String, _ host: ImportHostEnvironment) -> [(
        file: String, text: String
    )] {
        let own = "\(host.home)/.config/systemd/user"
        let directories =
            directory == own ? places[1] + [own] : places.first { $0.contains(directory) } ?? [directory]
        var files: [String: String] = [:]
        for name in applicableUnitNames(unit) {
            for directory in directories {
                let location = "\(directory)/\(name).d"
                for file in host.list(location) where file.hasSuffix(".conf") {
                    files[file] = "\(location)/\(file)"
                }
            }
        }
        return files.sorted { $0.key < $1.key }.compactMap { file in
            host.read(file.value).map { (file.value, String(decoding: $0, as: UTF8.self)) }
        }
    }

    /// Returns the unit names whose drop-ins apply: for an instance, its template's name and then its own.
    private static func applicableUnitNames(_ unit: String) -> [String] {
        guard let at = unit.firstIndex(of: "@") else { return [unit] }
        return [unit[...at] + ".service", unit]
    }
}
