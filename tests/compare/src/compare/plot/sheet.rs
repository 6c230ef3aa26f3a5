//! Draws an SVG with one panel for each figure.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use plotters::{
    coord::Shift,
    element::{Circle, Text},
    prelude::{
        BindKeyPoints as _, ChartBuilder, Color as _, DrawingArea, DrawingAreaErrorKind, IntoDrawingArea as _,
        IntoFont as _, LineSeries, RGBColor, SVGBackend, TRANSPARENT, TextStyle, WHITE,
    },
};

use super::growth::{Axis, Panel};
use crate::Peer;

/// Panels in a row.
const COLUMNS: usize = 3;

/// Width and height of a panel, in pixels.
const PANEL: (u32, u32) = (380, 260);

/// Height of the title and the legend, in pixels.
const HEAD: u32 = 76;

const MARGIN: i32 = 16;

/// Distance between two values on the x axis, in an arbitrary unit.
const TICK_DISTANCE: i32 = 100;

const INK: RGBColor = RGBColor(60, 60, 60);
const MESH: RGBColor = RGBColor(228, 228, 228);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type DrawResult = Result<(), DrawingAreaErrorKind<io::Error>>;

/// Draws all panels, as SVG.
pub(super) fn draw(axis: Axis, panels: &[Panel]) -> String {
    let columns = panels.len().min(COLUMNS);
    let rows = panels.len().div_ceil(columns);
    let count = |count: usize| u32::try_from(count).expect("a few stages");
    let size = (PANEL.0 * count(columns), HEAD + PANEL.1 * count(rows));
    let mut text = String::new();
    {
        let sheet = SVGBackend::with_string(&mut text, size).into_drawing_area();
        draw_sheet(&sheet, axis, panels, (rows, columns)).expect("a string can always be written");
    }
    text
}

fn draw_sheet(sheet: &Area<'_>, axis: Axis, panels: &[Panel], shape: (usize, usize)) -> DrawResult {
    sheet.fill(&WHITE)?;
    let (head, body) = sheet.split_vertically(HEAD);
    head.draw(&Text::new(axis.title(), (MARGIN, 14), font(20)))?;
    let peers = panels.iter().flat_map(|panel| panel.lines.iter().map(|line| line.peer));
    draw_legend(&head, &peers.collect())?;
    for (panel, area) in panels.iter().zip(body.split_evenly(shape)) {
        draw_panel(&area, panel)?;
    }
    sheet.present()
}

fn draw_legend(head: &Area<'_>, peers: &BTreeSet<Peer>) -> DrawResult {
    for (place, peer) in (0..).zip(peers) {
        let left = MARGIN + 6 + 110 * place;
        head.draw(&Circle::new((left, 54), 5, color(*peer).filled()))?;
        head.draw(&Text::new(peer.name(), (left + 12, 47), font(14)))?;
    }
    Ok(())
}

/// Values on the x axis are equidistant, because they differ by orders of magnitude.
fn draw_panel(area: &Area<'_>, panel: &Panel) -> DrawResult {
    let ticks: Vec<i32> = (0..)
        .map(|place| TICK_DISTANCE * place)
        .take(panel.x_values.len())
        .collect();
    let at: BTreeMap<u64, i32> = panel.x_values.iter().copied().zip(ticks.iter().copied()).collect();
    let ends = -TICK_DISTANCE / 5..ticks.last().map_or(0, |last| last + TICK_DISTANCE / 5);
    let values = panel.lines.iter().flat_map(|line| line.points.values().copied());
    let highest = values.fold(f64::MIN_POSITIVE, f64::max);
    let mut chart = ChartBuilder::on(area)
        .caption(&panel.title, font(14))
        .margin(MARGIN)
        .x_label_area_size(24)
        .y_label_area_size(48)
        .build_cartesian_2d(ends.with_key_points(ticks), 0.0..highest * 1.1)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(MESH)
        .light_line_style(TRANSPARENT)
        .axis_style(MESH)
        .label_style(font(12))
        .y_labels(5)
        .x_label_formatter(&|tick| label_at(&panel.x_values, *tick))
        .y_label_formatter(&|value| short(*value))
        .draw()?;
    for line in &panel.lines {
        let points: Vec<(i32, f64)> = line.points.iter().map(|(x, value)| (at[x], *value)).collect();
        let color = color(line.peer);
        chart.draw_series(LineSeries::new(points.clone(), color.stroke_width(2)))?;
        chart.draw_series(points.into_iter().map(|point| Circle::new(point, 3, color.filled())))?;
    }
    Ok(())
}

fn font(size: u32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK)
}

/// Colours that people with colour blindness can distinguish (Okabe and Ito).
fn color(peer: Peer) -> RGBColor {
    match peer {
        Peer::Quorate => RGBColor(0, 114, 178),
        Peer::QuorateSegments => RGBColor(0, 64, 100),
        Peer::Etcd => RGBColor(230, 159, 0),
        Peer::ZooKeeper => RGBColor(0, 158, 115),
        Peer::Consul => RGBColor(213, 94, 0),
        Peer::Echo => RGBColor(150, 150, 150),
        Peer::Disk => RGBColor(86, 180, 233),
        Peer::OpenRaft => RGBColor(204, 121, 167),
    }
}

/// Label of a tick: the value at this position.
#[expect(clippy::cast_precision_loss, reason = "a label for people")]
fn label_at(x_values: &[u64], tick: i32) -> String {
    let value = usize::try_from(tick / TICK_DISTANCE)
        .ok()
        .and_then(|index| x_values.get(index));
    value.map_or_else(String::new, |value| short(*value as f64))
}

/// Formats a number as `1 M`, `20 k`, `500` or `0.25`.
fn short(value: f64) -> String {
    let (value, unit) = match value {
        1e6.. => (value / 1e6, " M"),
        1e3.. => (value / 1e3, " k"),
        _ => (value, ""),
    };
    let rounded = (value * 100.0).round() / 100.0;
    format!("{rounded}{unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_have_a_unit() {
        let written = [0.0, 0.25, 500.0, 20_000.0, 1_500_000.0].map(short);
        assert_eq!(written, ["0", "0.25", "500", "20 k", "1.5 M"]);
    }
}
