// How updates spread, as an SVG: a line for each world, and a dashed one for its updates after the loss.

import Simulator

enum Picture {
    private static let (width, height) = (640, 300)
    private static let (left, top, right, bottom) = (48, 16, 150, 40)
    /// Seconds from left to right.
    private static let duration = 4
    private static let colours = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#56b4e9"]

    private static func x(_ tenth: Int) -> Int { left + (width - left - right) * tenth / (duration * 10) }
    private static func y(_ percent: Double) -> Int {
        top + Int((Double(height - top - bottom) * (1 - percent / 100)).rounded())
    }

    static func svg(_ rows: [Row]) -> String {
        var lines = [
            #"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 \#(width) \#(height)" font-family="sans-serif" font-size="12">"#,
            "<title>How soon news reaches the nodes of a simulated domain</title>",
            ##"<rect width="100%" height="100%" fill="#fff"/>"##,
        ]
        for percent in [0, 25, 50, 75, 100] {
            let place = y(Double(percent))
            lines.append(##"<path d="M\##(left) \##(place)H\##(width - right)" stroke="#ddd"/>"##)
            lines.append(#"<text x="\#(left - 6)" y="\#(place + 4)" text-anchor="end">\#(percent) %</text>"#)
        }
        for second in 0...duration {
            lines.append(
                #"<text x="\#(x(second * 10))" y="\#(height - bottom + 18)" text-anchor="middle">\#(second) s</text>"#
            )
        }
        for (index, row) in rows.enumerated() {
            let colour = colours[index % colours.count]
            lines.append(line(row.calm, colour, ""))
            lines.append(line(row.loss, colour, #" stroke-dasharray="5 4""#))
            lines.append(
                #"<text x="\#(width - right + 12)" y="\#(top + 16 + 18 * index)" fill="\#(colour)">\#(row.nodes) nodes</text>"#
            )
        }
        let below = top + 24 + 18 * rows.count
        lines.append(#"<text x="\#(width - right + 12)" y="\#(below)">dashed: right after</text>"#)
        lines.append(#"<text x="\#(width - right + 12)" y="\#(below + 16)">30 % vanished</text>"#)
        return (lines + ["</svg>", ""]).joined(separator: "\n")
    }

    private static func line(_ figures: OverlayFigures, _ colour: String, _ more: String) -> String {
        let points = (0...duration * 10).map { "\(x($0)),\(y($0 == 0 ? 0 : figures.reach[$0 - 1]))" }
        return
            #"<polyline points="\#(points.joined(separator: " "))" fill="none" stroke="\#(colour)" stroke-width="2"\#(more)/>"#
    }
}
