//! Lists subjects in byte order, each with its latest operation within a range of the log.
//!
//! Every part of the index offers its subjects to one [`SubjectListPage`], from the start of the page until it is beyond its end. So the cost depends
//! on the size of the page and on the number of parts, and not on how many subjects or operations they have.

use super::page::SubjectListPage;
use super::parts::{SubjectIndexSegment, SubjectIndexSegmentLocation};
use super::{SubjectIndex, SubjectIndexInner, SubjectLookupError};

impl SubjectIndex {
    /// Fills an empty page, whose operations are committed.
    pub(crate) async fn list(&self, page: SubjectListPage) -> Result<SubjectListPage, SubjectLookupError> {
        let through = *page.operations.end();
        let list = move |shared: &SubjectIndexInner| shared.list(page.clone());
        self.without_gaps(&self.0.searches, through, list).await
    }
}

impl SubjectIndexInner {
    /// `None` if the page depends on a gap. The oldest part comes first: it is the largest, so it sets an early end for the others.
    fn list(&self, mut page: SubjectListPage) -> Option<SubjectListPage> {
        page.omit_expired(self.cutoffs());
        let mut next = *page.operations.start();
        while page.operations.contains(&next) {
            let part = match self.parts().locate(next) {
                SubjectIndexSegmentLocation::Head(table) => {
                    table.list(&mut page);
                    break;
                }
                SubjectIndexSegmentLocation::Gap(..) => return None,
                SubjectIndexSegmentLocation::Sealed(part) => part,
            };
            match &part {
                SubjectIndexSegment::Table(table) => table.list(&mut page),
                SubjectIndexSegment::File(file) => {
                    let listed = file.reader.list(&mut page);
                    listed
                        .map_err(|damaged| self.remove_damaged(file, &damaged))
                        .ok()?;
                }
            }
            next = part.last() + 1;
        }
        Some(page)
    }
}
