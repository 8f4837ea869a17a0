// The drop-ins that `systemctl edit` and similar tools add to a unit: the files `UNIT.d/*.conf` (systemd.unit(5)).

enum UnitDropIns {
    /// A file of a later directory replaces one of the same name.
    private static let places: [[String]] = ["system", "user"].map { kind in
        ["/lib", "/usr/lib", "/usr/local/lib", "/run", "/etc"].map { "\($0)/systemd/\(kind)" }
    }

    /// The drop-ins in order of precedence, the highest last.
    ///
    /// - Parameters:
    ///   - unit: with its instance, where it has one.
    ///   - directory: where the unit lies.
    static func of(_ unit: String, in directory: String, _ host: HostFacts) -> [(file: String, text: String)]
    {
        let own = "\(host.home)/.config/systemd/user"
        let directories =
            directory == own ? places[1] + [own] : places.first { $0.contains(directory) } ?? [directory]
        var files: [String: String] = [:]
        for name in names(unit) {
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

    /// A template's drop-ins apply to its instances, too.
    private static func names(_ unit: String) -> [String] {
        guard let at = unit.firstIndex(of: "@") else { return [unit] }
        return [unit[...at] + ".service", unit]
    }
}
