// Parses and merges responses in Prometheus' text format (version 0.0.4).
//
// Theory of operation
//
//   A scraper expects each family once, with one TYPE and its samples together, but each instance responds with
//   all of its own families. Responses are therefore merged by family, and labels are added to each instance's
//   samples to distinguish the instances. One instance must not spoil the result: a malformed line, a duplicate series,
//   or a family whose type another instance has declared differently is omitted.

package struct PrometheusMetricFamily {
    package let name: String
    package var type: String
    package var help: String
    package var samples: [MetricSample] = []
}

package struct MetricSample {
    package let name: String
    /// The sample's labels. Their values stay quoted and escaped, as they were received.
    package var labels: [(name: String, value: String)]
    package let value: String

    var text: String {
        let list = labels.map { "\($0.name)=\($0.value)" }.joined(separator: ",")
        return list.isEmpty ? "\(name) \(value)\n" : "\(name){\(list)} \(value)\n"
    }
}

package enum PrometheusText {
    /// Parses one response into its metric families, in their original order.
    package static func parseFamilies(in text: String) -> [PrometheusMetricFamily] {
        var families: [PrometheusMetricFamily] = []
        var positions: [String: Int] = [:]
        func place(_ name: String) -> Int {
            if let place = positions[name] { return place }
            families.append(PrometheusMetricFamily(name: name, type: "untyped", help: ""))
            positions[name] = families.count - 1
            return families.count - 1
        }
        for line in text.split(separator: "\n") {
            if line.hasPrefix("#") {
                let words = line.split(separator: " ", maxSplits: 3)
                guard words.count >= 3, words[0] == "#", isValidMetricName(words[2]) else { continue }
                let rest = words.count == 4 ? String(words[3]) : ""
                if words[1] == "HELP" { families[place(String(words[2]))].help = rest }
                if words[1] == "TYPE", types.contains(rest) { families[place(String(words[2]))].type = rest }
            } else if let sample = MetricSample(parsing: line) {
                let family = possibleFamilyNames(ofSample: sample.name).first { name in
                    positions[name].map { families[$0].includesSample(sample.name) } ?? false
                }
                families[place(family ?? sample.name)].samples.append(sample)
            }
        }
        return families
    }

    private static let types = ["counter", "gauge", "histogram", "summary", "untyped"]

    /// Returns the names of the families that a sample may belong to.
    private static func possibleFamilyNames(ofSample name: String) -> [String] {
        [name]
            + ["_bucket", "_sum", "_count"].filter(name.hasSuffix).map { String(name.dropLast($0.count)) }
    }

    static func isValidMetricName(_ text: some StringProtocol) -> Bool {
        guard let first = text.utf8.first, !(UInt8(ascii: "0")...UInt8(ascii: "9")).contains(first) else {
            return false
        }
        return text.utf8.allSatisfy {
            switch $0 {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "_"), UInt8(ascii: ":"):
                true
            default: false
            }
        }
    }

    /// Merges several instances' responses into one text.
    package static func mergedResponses(_ answers: [(labels: [(name: String, value: String)], text: String)])
        -> String
    {
        var merged: [String: PrometheusMetricFamily] = [:]
        var seen: Set<String> = []
        for answer in answers {
            for family in parseFamilies(in: answer.text) where !family.samples.isEmpty {
                var target =
                    merged[family.name]
                    ?? PrometheusMetricFamily(name: family.name, type: family.type, help: "")
                guard target.type == family.type else { continue }
                if target.help.isEmpty { target.help = family.help }
                for var sample in family.samples {
                    sample.addMissingLabels(answer.labels)
                    if seen.insert(sample.series).inserted { target.samples.append(sample) }
                }
                merged[family.name] = target
            }
        }
        return merged.values.sorted { $0.name < $1.name }.map(\.text).joined()
    }

    static func quotedLabelValue(_ text: String) -> String {
        var out = "\""
        for character in text {
            switch character {
            case "\\": out += "\\\\"
            case "\"": out += "\\\""
            case "\n": out += "\\n"
            default: out.append(character)
            }
        }
        return out + "\""
    }
}

extension PrometheusMetricFamily {
    /// Returns whether a sample with this name belongs to this family.
    fileprivate func includesSample(_ sample: String) -> Bool {
        if sample == name { return type != "histogram" }
        switch type {
        case "histogram": return ["_bucket", "_sum", "_count"].contains { name + $0 == sample }
        case "summary": return ["_sum", "_count"].contains { name + $0 == sample }
        default: return false
        }
    }

    fileprivate var text: String {
        let head = help.isEmpty ? "" : "# HELP \(name) \(help)\n"
        return head + "# TYPE \(name) \(type)\n" + samples.map(\.text).joined()
    }
}

extension MetricSample {
    /// Parses `name{label="value",…} value`. A trailing timestamp is dropped, because the scraper adds its own.
    init?(parsing line: Substring) {
        let name = line.prefix { $0 != "{" && $0 != " " }
        guard PrometheusText.isValidMetricName(name) else { return nil }
        var rest = line.dropFirst(name.count)
        var labels: [(name: String, value: String)] = []
        if rest.first == "{" {
            guard let (read, after) = MetricSample.parseLabels(rest.dropFirst()) else { return nil }
            labels = read
            rest = after
        }
        let words = rest.split(separator: " ")
        guard (1...2).contains(words.count), MetricSample.isPrometheusNumber(words[0]) else { return nil }
        self.init(name: String(name), labels: labels, value: String(words[0]))
    }

    private static func isPrometheusNumber(_ text: Substring) -> Bool {
        ["NaN", "+Inf", "-Inf"].contains(text)
            || (text.utf8.allSatisfy { "+-.0123456789eE".utf8.contains($0) } && Double(text) != nil)
    }

    private static func parseLabels(_ text: Substring) -> ([(name: String, value: String)], Substring)? {
        var labels: [(name: String, value: String)] = []
        var rest = text.drop { $0 == " " }
        while let first = rest.first, first != "}" {
            let name = rest.prefix { $0 != "=" && $0 != " " }
            rest = rest.dropFirst(name.count).drop { $0 == " " }
            guard PrometheusText.isValidMetricName(name), rest.first == "=",
                let (value, after) = parseQuotedValue(rest.dropFirst().drop { $0 == " " }),
                !labels.contains(where: { $0.name == name })
            else { return nil }
            labels.append((String(name), value))
            rest = after.drop { $0 == " " }
            if rest.first == "," { rest = rest.dropFirst().drop { $0 == " " } }
        }
        return rest.first == "}" ? (labels, rest.dropFirst()) : nil
    }

    /// Parses a quoted label value, and returns it with its quotes and escapes intact, and the remaining text.
    private static func parseQuotedValue(_ text: Substring) -> (String, Substring)? {
        guard text.first == "\"" else { return nil }
        var isEscaped = false
        for index in text.indices.dropFirst() {
            if isEscaped {
                guard "\\\"n".contains(text[index]) else { return nil }
                isEscaped = false
            } else if text[index] == "\\" {
                isEscaped = true
            } else if text[index] == "\"" {
                return (String(text[...index]), text[text.index(after: index)...])
            }
        }
        return nil
    }

    /// Prepends the labels that the sample doesn't have yet.
    fileprivate mutating func addMissingLabels(_ added: [(name: String, value: String)]) {
        let new = added.filter { new in !labels.contains { $0.name == new.name } }
        labels = new.map { ($0.name, PrometheusText.quotedLabelValue($0.value)) } + labels
    }

    /// The key of a series: its name and labels, regardless of their order.
    fileprivate var series: String {
        name + labels.map { "\($0.name)=\($0.value)" }.sorted().joined(separator: ",")
    }
}
