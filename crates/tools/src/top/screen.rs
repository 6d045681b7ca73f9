//! The live view's layout and keys. From the top: the members, the names of the views, the chosen
//! view, what the selected row had no room for, and the keys.

use super::member::MemberStatus;
use super::members_view;
use super::query::{DrillDown, TableQuery};
use super::rates::SortKey;
use super::shorten::shorten;
use super::table::{Cell, Table};
use super::views::View;
use ratatui::Frame;
use ratatui::crossterm::event::KeyCode;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Wrap};

/// Members above the view. Those with a problem come first, and then the leader.
const MEMBERS_SHOWN_MAX: usize = 5;
const DETAIL_LINES: u16 = 3;
/// Text is shortened down to this width before a column is left out.
const TEXT_WIDTH_MIN: usize = 22;
/// The same for a member's problem, which has to fit beside a long name.
const PROBLEM_WIDTH_MIN: usize = 12;
/// Numbers get this width even while they are shorter, so that columns do not move.
const NUMBER_WIDTH_MIN: usize = 5;
const PAGE_ROWS: usize = 10;
const FILTER_BYTES_MAX: usize = 256;
/// Columns that the names of all views need.
const TABS_COLUMNS: u16 = 85;
const HELP: &str =
    "q quit  1-9 view  enter open row  esc back  / filter  t totals  s sort  p pause";

/// The choices that the user has made with the keyboard.
pub struct ScreenState {
    pub view: View,
    query: TableQuery,
    pub is_paused: bool,
    pub has_quit: bool,
    is_editing_filter: bool,
    /// Index of the selected row.
    selected: usize,
    /// The first cell of each row, as last drawn. Empty in a view whose rows have no unique names.
    row_names: Vec<String>,
}

impl ScreenState {
    pub fn new(view: View, query: TableQuery) -> ScreenState {
        ScreenState {
            view,
            query,
            is_paused: false,
            has_quit: false,
            is_editing_filter: false,
            selected: 0,
            row_names: Vec::new(),
        }
    }

    pub fn press(&mut self, key: KeyCode) {
        if self.is_editing_filter {
            return self.edit_filter(key);
        }
        match key {
            KeyCode::Char('q') => self.has_quit = true,
            KeyCode::Char('/') => self.is_editing_filter = true,
            KeyCode::Char('t') => self.query.shows_totals = !self.query.shows_totals,
            KeyCode::Enter => self.drill_down(),
            KeyCode::Esc => self.go_back(),
            KeyCode::Char(digit @ '1'..='9') => self.open(View::ALL[digit as usize - '1' as usize]),
            KeyCode::Tab | KeyCode::Right => self.open(next(View::ALL.iter(), self.view)),
            KeyCode::BackTab | KeyCode::Left => self.open(next(View::ALL.iter().rev(), self.view)),
            KeyCode::Char('s') => self.query.sort = next(SortKey::ALL.iter(), self.query.sort),
            KeyCode::Char('p' | ' ') => self.is_paused = !self.is_paused,
            KeyCode::Down | KeyCode::Char('j') => self.selected += 1,
            KeyCode::Up | KeyCode::Char('k') => self.selected = self.selected.saturating_sub(1),
            KeyCode::PageDown => self.selected += PAGE_ROWS,
            KeyCode::PageUp => self.selected = self.selected.saturating_sub(PAGE_ROWS),
            KeyCode::Home => self.selected = 0,
            _ => {}
        }
    }

    /// Ends a pause, since the paused responses may lack the view's section.
    fn open(&mut self, view: View) {
        (self.view, self.selected, self.is_paused) = (view, 0, false);
        self.query.drill_down = None;
    }

    fn edit_filter(&mut self, key: KeyCode) {
        let filter = &mut self.query.filter;
        match key {
            KeyCode::Char(character) if filter.len() < FILTER_BYTES_MAX => filter.push(character),
            KeyCode::Backspace => _ = filter.pop(),
            KeyCode::Esc => filter.clear(),
            _ => {}
        }
        self.is_editing_filter = !matches!(key, KeyCode::Enter | KeyCode::Esc);
        self.selected = 0;
    }

    fn drill_down(&mut self) {
        let Some(name) = self.row_names.get(self.selected).cloned() else { return };
        (self.view, self.query.drill_down) = match self.view {
            View::Prefixes => (View::Clients, Some(DrillDown::Prefix(name))),
            View::Clients => (View::Prefixes, Some(DrillDown::Client(name))),
            _ => return,
        };
        // The filter has served to find the row, and would hide the rows of the other kind.
        self.query.filter.clear();
        self.selected = 0;
    }

    fn go_back(&mut self) {
        match self.query.drill_down {
            _ if !self.query.filter.is_empty() => self.query.filter.clear(),
            Some(DrillDown::Prefix(_)) => self.open(View::Prefixes),
            Some(DrillDown::Client(_)) => self.open(View::Clients),
            None => {}
        }
    }

    /// Keeps a row below the first selected while the order changes, so that Enter opens that row.
    fn follow_selection(&mut self, table: &Table) {
        let rows = table.rows.iter().filter(|_| self.view.has_counters());
        let names = Vec::from_iter(rows.map(|row| row[0].text().to_owned()));
        if let Some(name) = self.row_names.get(self.selected).filter(|_| self.selected > 0) {
            self.selected = names.iter().position(|it| it == name).unwrap_or(self.selected);
        }
        self.row_names = names;
    }

    pub fn draw(&mut self, frame: &mut Frame<'_>, members: &[MemberStatus]) {
        let shown = members.len().min(MEMBERS_SHOWN_MAX) as u16;
        let [header, tabs, note, body, detail, help] = Layout::vertical([
            Constraint::Length(shown + 2),
            Constraint::Length(1),
            Constraint::Length(1),
            Constraint::Fill(1),
            Constraint::Length(DETAIL_LINES),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        draw_members(frame, header, members);
        let names = View::ALL.iter().zip(1..).flat_map(|(view, number)| {
            let is_short = *view == View::Deletions && tabs.width < TABS_COLUMNS;
            let name =
                Span::from(format!("{number}:{}", if is_short { "dels" } else { view.name() }));
            [if *view == self.view { name.reversed() } else { name }, Span::from(" ")]
        });
        frame.render_widget(Line::from_iter(names), tabs);
        let table = self.view.table(members, &self.query);
        self.follow_selection(&table);
        let paused = if self.is_paused { "PAUSED  " } else { "" };
        frame.render_widget(Line::from(vec![paused.bold(), table.note.as_str().dim()]), note);
        match self.is_editing_filter {
            true => {
                let typed = format!("Filter: {}_", self.query.filter.escape_debug());
                let keys = "  enter keep  esc clear";
                frame.render_widget(Line::from(vec![typed.bold(), keys.dim()]), help);
            }
            false => frame.render_widget(HELP.dim(), help),
        }
        let has_section = |it: &MemberStatus| {
            it.interval().is_some() && self.view.section().is_none_or(|s| it.sections.contains(&s))
        };
        match table.rows.is_empty() {
            false => self.draw_rows(frame, body, detail, &table),
            true if members.iter().any(has_section) => {
                frame.render_widget(Line::from("(none)"), body)
            }
            true => frame.render_widget(Line::from("(waiting for the members)"), body),
        }
    }

    fn draw_rows(&mut self, frame: &mut Frame<'_>, body: Rect, detail: Rect, table: &Table) {
        self.selected = self.selected.min(table.rows.len() - 1);
        let widths = fit_columns(table, body.width.into());
        let height = usize::from(body.height.saturating_sub(1)).max(1);
        let first = self.selected / height * height;
        let mut lines = vec![Line::from(table.line(&table.titles, &widths, " ")).bold()];
        let page = &table.rows[first..table.rows.len().min(first + height)];
        for (index, row) in (first..).zip(page) {
            let line = Line::from(row_text(table, page, row, &widths));
            lines.push(if index == self.selected { line.reversed() } else { line });
        }
        frame.render_widget(Paragraph::new(lines), body);
        let cells = table.titles.iter().zip(&table.rows[self.selected]).enumerate();
        let hidden = cells
            .filter(|(at, (_, cell))| widths.get(*at).is_none_or(|it| cell.text().len() > *it))
            .flat_map(|(_, (title, cell))| [title.dim(), format!(" {}  ", cell.text()).into()]);
        let hidden = Paragraph::new(Line::from_iter(hidden)).wrap(Wrap { trim: true });
        frame.render_widget(hidden, detail);
    }
}

/// The item after `current`, or the first one after the last.
fn next<'a, T: Copy + PartialEq + 'a>(all: impl Iterator<Item = &'a T> + Clone, current: T) -> T {
    let mut following = all.clone().chain(all).skip_while(|item| **item != current);
    following.nth(1).copied().unwrap_or(current)
}

fn draw_members(frame: &mut Frame<'_>, area: Rect, members: &[MemberStatus]) {
    let mut shown = members.to_vec();
    if shown.len() > MEMBERS_SHOWN_MAX {
        shown.sort_by_key(|it| (!it.has_problem(), !it.health().is_some_and(|it| it.is_leader)));
        shown.truncate(MEMBERS_SHOWN_MAX);
    }
    let table = members_view::table(&shown);
    let widths = fit_columns(&table, area.width.into());
    let mut lines = vec![Line::from(table.line(&table.titles, &widths, " ")).bold()];
    for (member, row) in shown.iter().zip(&table.rows) {
        let style = if member.has_problem() { Style::new().red().bold() } else { Style::new() };
        lines.push(Line::styled(row_text(&table, &table.rows, row, &widths), style));
    }
    if members.len() > shown.len() {
        lines.push(Line::from(format!("({} more)", members.len() - shown.len())).dim());
    }
    frame.render_widget(Paragraph::new(lines), area);
}

/// The widths of as many leading columns as fit into `space`, with one blank between two.
fn fit_columns(table: &Table, space: usize) -> Vec<usize> {
    let needed = table.widths();
    let mut widths = Vec::new();
    let mut free = space + 1;
    for (column, needed) in needed.iter().copied().enumerate() {
        let width = match table.is_numeric(column) {
            true => needed.max(NUMBER_WIDTH_MIN),
            false if table.titles[column] == members_view::PROBLEM_TITLE => {
                needed.min(free.saturating_sub(1).clamp(PROBLEM_WIDTH_MIN, TEXT_WIDTH_MIN))
            }
            false => needed.min(TEXT_WIDTH_MIN),
        };
        let Some(rest) = free.checked_sub(width + 1) else { break };
        widths.push(width);
        free = rest;
    }
    for (width, needed) in widths.iter_mut().zip(needed) {
        let extra = needed.saturating_sub(*width).min(free);
        *width += extra;
        free -= extra;
    }
    widths
}

/// The line of `row`, which is one of the visible rows in `page`.
fn row_text(table: &Table, page: &[Vec<Cell>], row: &[Cell], widths: &[usize]) -> String {
    let texts = row.iter().zip(widths).enumerate().map(|(column, (cell, width))| {
        // Errors differ in their URLs, but their cause is at the end.
        let page = if table.titles[column] == members_view::PROBLEM_TITLE { &[] } else { page };
        let others = Vec::from_iter(page.iter().map(|row| row[column].text()));
        shorten(cell.text(), &others, *width)
    });
    table.line(&Vec::from_iter(texts), widths, " ")
}

#[cfg(test)]
mod tests {
    use super::super::views::tests::member;
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn drawn(state: &mut ScreenState, members: &[MemberStatus], size: (u16, u16)) -> String {
        let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
        terminal.draw(|frame| state.draw(frame, members)).unwrap();
        terminal.backend().buffer().content().iter().map(|cell| cell.symbol()).collect()
    }

    #[test]
    fn the_selected_row_stays_visible_and_is_shown_in_full() {
        let name = |number| format!("/registry/example.com/widgets-of-a-long-name-{number:02}/");
        let members = Vec::from_iter((1..=30).map(|number| member(&name(number), 100 - number)));
        let mut state = ScreenState::new(View::Prefixes, TableQuery::sorted_by(SortKey::Calls));
        (0..5).for_each(|_| state.press(KeyCode::PageDown));
        let screen = drawn(&mut state, &members, (80, 24));
        assert!(screen.contains(&format!("PREFIX {}", name(30))), "{screen}");
        assert!(screen.contains("8:members") && screen.contains("(25 more)"), "{screen}");
    }

    #[test]
    fn keys_that_differ_in_the_middle_still_differ_at_80_columns() {
        let key = |number| {
            format!(
                "/registry/leases/kube-node-lease/ip-10-0-{number}-17.eu-central-1.compute.internal"
            )
        };
        let members = [11, 22, 33].map(|number| member(&key(number), 5));
        let screen = drawn(
            &mut ScreenState::new(View::Keys, TableQuery::sorted_by(SortKey::Calls)),
            &members,
            (80, 24),
        );
        let rows = screen.as_bytes().chunks(80).map(String::from_utf8_lossy);
        let keys = rows.filter(|row| row.starts_with('/'));
        let keys = keys.map(|row| row.split(' ').next().unwrap().to_owned());
        assert!(std::collections::BTreeSet::from_iter(keys).len() >= 3, "{screen}");
    }

    #[test]
    fn enter_opens_the_selected_row_after_the_order_has_changed() {
        let mut state = ScreenState::new(View::Prefixes, TableQuery::sorted_by(SortKey::Calls));
        drawn(&mut state, &[member("/a/", 9), member("/b/", 5)], (80, 24));
        state.press(KeyCode::Down);
        drawn(&mut state, &[member("/a/", 9), member("/b/", 5), member("/c/", 7)], (80, 24));
        state.press(KeyCode::Enter);
        assert_eq!(state.query.drill_down, Some(DrillDown::Prefix("/b/".to_owned())));
    }

    #[test]
    fn every_view_is_drawn_at_any_size() {
        let members = [member(&"k".repeat(300), 1)];
        let mut state = ScreenState::new(View::Prefixes, TableQuery::sorted_by(SortKey::Time));
        for view in View::ALL {
            assert_eq!(state.view, view);
            for size in [(0, 0), (1, 1), (20, 3), (5, 40)] {
                drawn(&mut state, &members, size);
            }
            assert!(drawn(&mut state, &members, (300, 60)).contains("q quit"));
            state.press(KeyCode::Tab);
        }
    }
}
